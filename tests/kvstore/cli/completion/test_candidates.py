"""Tab completion of commands, options, values and names from the store."""

import pytest

from kvstore.cli.completion.store_lookup import NAMES_MAX
from kvstore.client import UnreachableError, op
from kvstore.errors import Code

pytest_plugins = ["kvstore.testing.fixtures"]


BREAKS = " \t\n\"'><=;|&(:"


@pytest.fixture
def tab(run):
    """Return a function that completes a line as bash would."""

    def complete(line):
        code, out, err = run("__complete", "bash", "--", f"kvstore {line}", BREAKS)
        assert (code, err) == (0, "")
        return out.decode().splitlines()

    return complete


@pytest.fixture
def filled(db):
    for key in ("config/db/host", "config/port", "a key:1", "a key:2", 'say "x"'):
        db.put(key, "x")
    return db


def test_commands(tab):
    assert tab("ge") == ["=get"]
    assert tab("member re") == ["=remove", "=replace"]
    assert tab("--endpoints x -w json en") == ["=endpoint"]
    assert tab("nonsense ") == []
    assert "=completion" in tab("")
    assert not any("__complete" in line for line in tab(""))


@pytest.mark.usefixtures("db")
def test_options_and_their_values(tab):
    assert tab("get --pre") == ["=--prefix"]
    assert tab("get a --print") == ["=--print-value-only"]
    assert tab("get --order ") == ["=ascend", "=descend"]
    assert tab("get --order=a") == ["=ascend"]
    assert tab("get -w js") == ["=json"]
    assert tab("tree -w ") == ["=simple", "=json"]
    assert tab("get --cacert ") == ["-default"]
    assert tab("snapshot restore ") == ["-default"]
    assert tab("get -- --pre") == []
    assert tab("lock name ma") == ["-default"]
    assert tab("watch a -- ") == ["-default"]
    assert tab("completion ") == ["=bash", "=fish", "=powershell", "=zsh"]


def test_keys_level_by_level(tab, filled):
    assert tab("get conf") == ["-nospace", "=config/"]
    assert tab("get config/") == ["=config/db/", "=config/port"]
    assert tab("del config/p") == ["=config/port"]
    assert tab("get x config/p") == ["=config/port"]
    assert tab("edit nothing") == []


def test_configuration_commands(tab, filled):
    assert tab("rev") == ["=revert"]
    assert tab("policy s") == ["=set"]
    assert tab("apply --format t") == ["=toml"]
    for line in ("policy set", "apply --prefix", "run --prefix", "render --prefix"):
        assert tab(f"{line} conf") == ["-nospace", "=config/"]


def test_keys_in_quotes_and_after_colons(tab, filled):
    assert tab("get a") == [r"=a\ key:1", r"=a\ key:2"]
    assert tab(r"get a\ key:") == ["=1", "=2"]
    assert tab("get 'a key:") == ["=a key:1", "=a key:2"]
    assert tab("get say") == [r"=say\ \"x\""]
    assert tab('get "say') == ['=say \\"x\\""']


def test_truncated_key_list_is_marked(tab, db):
    for start in range(0, NAMES_MAX + 100, 100):
        db.txn(then=[op.put(f"k{number:04}", "x") for number in range(start, start + 100)])
    lines = tab("get k")
    assert (len(lines), lines[0], lines[-1]) == (NAMES_MAX + 1, "=k0000", "=k…")


def test_users_roles_leases_and_services(tab, run, db):
    for words in ("user add ann --no-password", "role add reader"):
        assert run(*words.split())[0] == 0
    db.put("services/web/w1", "x")
    with db.lease(ttl=60) as lease:
        name = f"={lease.id:016x}"
        assert tab("lease revoke ") == [name]
        assert tab("put --lease ") == [name]
    assert tab("user get ") == ["=ann"]
    assert tab("user grant-role ann ") == ["=reader"]
    assert tab("role delete r") == ["=reader"]
    assert tab("service list ") == ["=web"]
    assert tab("service leave web ") == ["=w1"]


def test_no_candidates_without_a_store_or_a_password(tab, fake, monkeypatch):
    fake.responses["children"] = UnreachableError(Code.UNAVAILABLE, "no answer")
    assert tab("get a") == []
    assert tab("get --endpoints=ftp://a a") == []
    assert [call[0] for call in fake.calls] == ["connect", "children"]
    fake.responses["children"] = AssertionError("the password cannot be asked for")
    monkeypatch.setenv("KVSTORE_USER", "ann")
    assert tab("get a") == []


def test_powershell_script_uses_the_native_completer_signature(run):
    """Register-ArgumentCompleter passes three values by position to a -Native completer."""
    script = run("completion", "powershell")[1].decode()
    assert "Register-ArgumentCompleter -Native -CommandName kvstore -ScriptBlock {\n" in script
    assert "param($wordToComplete, $commandAst, $cursorPosition)" in script


def test_powershell_gets_three_lines_per_candidate(run, monkeypatch, capfdbinary):
    for name, value in (
        ("_KVSTORE_COMPLETE", "powershell_complete"),
        ("COMP_WORDS", "kvstore member re"),
        ("COMP_CWORD", "2"),
    ):
        monkeypatch.setenv(name, value)
    with pytest.raises(SystemExit):
        run()
    lines = capfdbinary.readouterr().out.decode().splitlines()
    assert lines[::3] == ["plain", "plain"]
    assert lines[1::3] == ["remove", "replace"]


def test_zsh_and_fish_get_descriptions(run, filled):
    assert run("__complete", "zsh", "--", "get", "conf")[1] == (
        b"branch\0config/\0config/  -- 2 keys"
    )
    assert run("__complete", "fish", "--", "get", "config/")[1] == (
        b"config/db/\t1 key\nconfig/port\t\n"
    )
    assert b"get\tRead KEY, or the keys" in run("__complete", "fish", "--", "ge")[1]
