"""Options mean the same in every command, and a mistake gets the command that was meant."""

import click
import pytest

from kvstore.cli.common.examples import EXAMPLES
from tests.kvstore.cli.support import COMMANDS

pytest_plugins = ["kvstore.testing.fixtures"]


def arguments_of(name: str) -> list[str | None]:
    return [each.name for each in COMMANDS[name].params if isinstance(each, click.Argument)]


@pytest.mark.parametrize(
    ("name", "argument", "option"),
    [
        (name, argument, option)
        for argument, option in [("prefix", "--prefix"), ("location", "-f"), ("location", "--file")]
        for name in COMMANDS
        if argument in arguments_of(name)
    ],
)
def test_argument_can_be_given_as_an_option(name, argument, option, run, monkeypatch):
    calls = []
    monkeypatch.setattr(COMMANDS[name], "callback", lambda **options: calls.append(options))
    path, arguments = name.removesuffix(" start").split(), arguments_of(name)
    others = [each for each in arguments if each != argument]
    run(*path, *arguments)
    run(*path, option, argument, *others)
    run(*path, *others, f"{option}={argument}")
    assert run(*path, *arguments, option, "another")[0] == 2
    assert run(*path, *others, option, argument, option, "another")[0] == 2
    assert run(*path, *others, option, "--debug")[0] == 2
    assert calls == [calls[0]] * 3


@pytest.mark.parametrize(
    ("typed", "advice"),
    [
        ("revert app/port", "kvstore history app/port --restore REVISION"),
        ("revert app/", "kvstore revert --prefix app/ --to REVISION"),
        ("history app", "kvstore history --prefix app"),
        ("kv get app/port", "'kvstore get KEY'"),
        ("kv delete app/port", "'kvstore del KEY'"),
        ("members", "kvstore member list"),
        ("service remove web", "'kvstore service deregister'"),
        ("deregister web a", "'kvstore service deregister'"),
        ("unregister web a", "'kvstore service deregister'"),
        ("get -recurse app/", "use --prefix"),
        ("del --recursive app/", "use --prefix"),
        ("get -prefix app/", "use --prefix"),
        ("get -detailed app/port", "use --write-out=json"),
        ("get -http-addr=host app/port", "use --endpoints"),
        ("put -modify-index=2 app/port 1", "'kvstore txn'"),
        ("cluster status", "'kvstore doctor'"),
        ("watch -type=key -key=a", "'kvstore service watch NAME'"),
        ("put app/port 1 --reason load", "use --message"),
        ("apikey create partner", "'kvstore gateway consumer add NAME'"),
        ("snapshot verify friday.db", "snapshot status'"),
        ("user add alice --role app", "'kvstore user grant-role USER ROLE'"),
        ("cluster --election-timeout 5s", "go after --"),
        ("backup verify friday.backup", "'kvstore snapshot status FILE'"),
        ("grep db1 app/", "'kvstore search TEXT'"),
        ("demo", "'make demo'"),
        ("du", "'kvstore top --once'"),
        ("diff app/ staging/", "'kvstore explain PREFIX --against OTHER'"),
        ("import app.json --prefix app/", "'kvstore apply FILE --prefix PREFIX'"),
        ("export app/ --format yaml", "'kvstore export PREFIX -'"),
        ("route test GET /cart", "'kvstore gateway explain GET URL'"),
        ("gateway route test", "'kvstore gateway explain GET URL'"),
        ("gateway test GET /cart", "'kvstore gateway explain GET URL'"),
        ("status app/", "'kvstore rollout status PREFIX'"),
        ("blame app/", "'kvstore history --prefix PREFIX'"),
        ("history app/port --by ada", "use --author"),
        ("rollback app/", "'kvstore undo'"),
        ("revert app/", "kvstore undo app/"),
        ("revert --prefix app/", "'kvstore undo PREFIX'"),
        ("revert --last", "'kvstore undo PREFIX'"),
        ("promote node4", "'kvstore member promote MEMBER'"),
        ("team list", "'kvstore role list'"),
        ("retire web", "'kvstore help retire a service'"),
        ("route add shop", "kvstore gateway apply"),
        ("schema set app/", "kvstore policy set"),
        ("restore friday.backup", "kvstore revert --prefix"),
        ("serve --dev", "'kvstore cluster'"),
        ("serve --dns", "gateway --listen-dns"),
        ("agent --dns", "gateway --listen-dns"),
        ("gateway --dns", "gateway --listen-dns"),
        ("agent -dev", "'kvstore cluster'"),
        ("get --prefix=app/", "kvstore get --prefix config/"),
        ("apply app.yaml app/", "kvstore apply -f shop.yaml --prefix"),
        ("gateway list", "kvstore gateway get"),
        ("gateway start", "'kvstore gateway run'"),
        ("gateway rm web", "'kvstore gateway delete'"),
        ("gateway validate -f web.yaml", "kvstore gateway apply"),
        ("gateway aply -f web.yaml", "'kvstore gateway apply'"),
        ("gateway apply web.yaml", "kvstore gateway apply -f"),
        ("search --prefix app/", "Missing argument 'TEXT'"),
        ("put app/port 1 --ttl 0", "at least 1s"),
        ("put app/port 1 --ttl 5 --lease 1", "omit --lease"),
        ("put app/port 1 --ttl 5 --rollout", "omit --ttl"),
        ("render - --format json --prefix app/ --service web", "SERVICE/INSTANCE"),
        ("render - --format json --prefix app/ --service web/1 --no-report", "omit --no-report"),
    ],
)
def test_mistake_changes_nothing_and_gets_advice(typed, advice, db, run):
    revision = db.put("app/port", "80")
    code, _, err = run(*typed.split())
    assert code
    assert advice in err
    assert db.get("app/port").revision == revision


@pytest.mark.parametrize("is_terminal", [False, True])
def test_valid_command_with_a_likely_mistake_gets_advice_on_a_terminal(
    is_terminal, db, run, monkeypatch
):
    for module in ("get", "kv"):
        monkeypatch.setattr(f"kvstore.cli.keys.{module}.is_interactive", lambda: is_terminal)
    assert ("< FILE" in run("put", "app/file", f"@{__file__}")[2]) == is_terminal
    assert (db.get("app/file") is None) == is_terminal
    assert run("put", "app/file", f"@{__file__}", "--force")[::2] == (0, "")
    assert db.get("app/file").text == f"@{__file__}"
    assert run("put", "app/folder", "@.")[::2] == (0, "")
    assert ("--prefix" in run("get", "app/")[2]) == is_terminal
    assert run("put", "app/owner", "@alice")[2] == run("get", "--prefix", "none/")[2] == ""


def test_every_command_shows_an_example_and_one_line_of_global_options(run):
    assert EXAMPLES.keys() == COMMANDS.keys()
    for name, example in EXAMPLES.items():
        text = run(*name.split(), "--help")[1].decode()
        assert f"\nExample:\n  {example.splitlines()[0]}\n" in text
        assert "--insecure-skip-tls-verify" not in text
        assert b"\nExample:\n" in run(*name.split()[:-1], "--help")[1]


def test_route_in_the_help_can_be_applied(db, run, tmp_path):
    text = run("gateway", "apply", "--help")[1].decode()
    route = tmp_path / "web.yaml"
    route.write_text(next(part for part in text.split("\n\n") if "service: web" in part))
    assert run("gateway", "apply", "-f", str(route))[0] == 0
    assert "rate_limit" in db.get("gateway/routes/web").text


def test_get_fails_on_a_missing_key_only_if_it_is_required(db, run):
    db.put("app/empty", "")
    db.put("app/port", "80")
    get = ("get", "--print-value-only", "--required")
    assert run(*get, "app/port") == (0, b"80\n", "")
    assert run(*get, "app/empty") == (0, b"\n", "")
    assert run(*get, "app/host") == (1, b"", "Error: key app/host not found\n")
    assert run(*get, "--prefix", "web/") == (1, b"", "Error: no key matches web/\n")
    assert run(*get, "app/port", "--min-mod-rev=99")[0] == 1
    assert run("get", "--required", "--count-only", "app/port") == (0, b"1\n", "")
    assert run("get", "app/host") == (0, b"", "")
