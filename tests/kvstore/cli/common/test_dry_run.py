"""``--dry-run`` previews a command without changing anything."""

import io
import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from kvstore.cli.main import cli
from kvstore.cli.migrate.make_mirror import preview_mirror
from kvstore.client import Client, op
from kvstore.testing import MemoryServer
from kvstore.types import AuthUserListResponse, Member, MemberListResponse, MemberRemoveResponse
from tests.kvstore.member.rpc.credentials.support import key_set

pytest_plugins = ["kvstore.testing.fixtures"]


MANUAL = Path(__file__).resolve().parents[4] / "docs" / "reference" / "cli.md"


def with_dry_run(group: click.Group, before: str = "") -> Iterator[str]:
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        if isinstance(command, click.Group):
            yield from with_dry_run(command, f"{before}{name} ")
        elif command is not None and any(param.name == "dry_run" for param in command.params):
            yield before + name


def test_docs_list_every_command_with_dry_run():
    table = MANUAL.read_text().partition("## Dry runs")[2].partition("\n## ")[0]
    rows = re.findall(r"^\| (`.*?) \|", table, re.MULTILINE)
    listed = {re.sub(r" --.*", "", name) for row in rows for name in re.findall(r"`(.*?)`", row)}
    assert listed == set(with_dry_run(cli))


@pytest.fixture
def filled(db):
    for key in ("a/1", "a/2", "a/\x1b[2J", "b"):
        db.put(key, "x")
    return db


def test_del_lists_the_keys(run, filled):
    command = b"would delete 3 keys\na/\\x1b[2J\na/1\na/2\n"
    assert run("del", "a/", "--prefix", "--dry-run") == (0, command, "")
    assert run("--dry-run", "del", "b")[1] == b"would delete 1 key\nb\n"
    assert run("del", "c", "--dry-run")[1] == b"would delete 0 keys\n"
    response = json.loads(run("del", "a/", "--prefix", "--dry-run", "-w", "json")[1])
    assert (response["count"], len(response["kvs"])) == (3, 3)
    assert len(list(filled.items())) == 4


def test_del_lists_at_most_a_thousand_keys(run, db):
    for start in range(0, 1100, 100):
        db.txn(then=[op.put(f"k{number:04}", "x") for number in range(start, start + 100)])

    lines = run("del", "k", "--prefix", "--dry-run")[1].decode().splitlines()
    assert (len(lines), lines[0], lines[-1]) == (1002, "would delete 1,100 keys", "… and 100 more")


def test_txn_has_no_dry_run(run, filled, monkeypatch):
    typed = io.TextIOWrapper(io.BytesIO(b"\ndel b --dry-run\n\n\n"))
    monkeypatch.setattr(sys, "stdin", typed)
    code, _, err = run("txn")
    assert (code, "not supported in a transaction" in err) == (2, True)
    assert filled.get("b") is not None


def test_lease_revoke_lists_the_keys(run, filled):
    with filled.lease(ttl=60) as lease:
        filled.put("b", "x", lease=lease)
        name = f"{lease.id:x}"
        command = f"would revoke lease {lease.id:016x}, and delete 1 key\nb\n".encode()
        assert run("lease", "revoke", name, "--dry-run") == (0, command, "")
        assert filled.get("b").lease == lease.id
    code, _, err = run("lease", "revoke", "abc", "--dry-run")
    assert (code, "lease not found" in err) == (1, True)


def test_compaction_prints_the_discarded_revisions(run, filled):
    assert run("compaction", "4", "--dry-run") == (
        0,
        b"would discard the history of revisions 1 to 3\n"
        b"would keep the values at revision 4, and all later changes\n",
        "",
    )
    assert filled.get("a/1", revision=2) is not None
    assert run("compaction", "1", "--dry-run")[1] == b"would discard nothing\n"
    assert run("compaction", "3")[0] == 0
    for revision, command in (("99", "future revision"), ("3", "has been compacted")):
        dry, real = (run("compaction", revision, *more) for more in (["--dry-run"], []))
        assert dry == real
        assert (dry[0], command in dry[2]) == (1, True)


def test_user_and_role_previews_show_what_is_lost(run, db):
    for command in (
        "user add ann --no-password", "user add bob --no-password", "role add reader",
        "role add writer", "user grant-role ann reader", "user grant-role ann writer",
        "user grant-role bob reader", "role grant-permission writer write a/ --prefix",
    ):  # fmt: skip
        assert run(*command.split())[0] == 0, command
    for command, expected in (
        ("user delete ann", b"would delete user ann, who has the roles reader, writer\n"),
        ("role delete reader", b"would delete role reader, which ann, bob have\n"),
        ("role delete writer", b"would delete role writer, which ann has\n"),
        (
            "user revoke-role ann reader",
            b"would revoke role reader from user ann, who keeps writer\n",
        ),
        (
            "role revoke-permission writer a/ --prefix",
            b"would revoke access to all keys that begin with a/ from role writer, which ann has\n",
        ),
    ):
        assert run(*command.split(), "--dry-run") == (0, expected, "")
    assert run("user", "list")[1] == b"ann\nbob\n"
    assert run("role", "list")[1] == b"reader\nwriter\n"
    assert run("user", "get", "ann")[1] == b"User: ann\nRoles: reader writer\n"
    for command in (
        "user delete eve", "role delete none", "user revoke-role bob writer",
        "user revoke-role eve writer", "role revoke-permission writer a/",
    ):  # fmt: skip
        assert run(*command.split(), "--dry-run") == run(*command.split())


def test_role_previews_list_tokens_and_issuer_mappings(run, db, tmp_path):
    keys = tmp_path / "keys.json"
    keys.write_text(key_set(0))
    for command in (
        "role add web", "role add other", "role grant-permission web read k",
        "token create wéb --role web --role other", "token create spare --role other",
        f"issuer set ci --issuer https://id.test --audience a --keys-file {keys}",
        "issuer map ci --subject repo:* --claim ref=main --role web",
        "issuer map ci --subject spare --role other",
    ):  # fmt: skip
        assert run(*command.split())[0] == 0, command
    for command in ("role delete web", "role revoke-permission web k"):
        assert run(*command.split(), "--dry-run")[1].decode().splitlines()[1:] == [
            "would affect token wéb",
            "would affect the mapping of issuer ci for subject repo:*, claim ref=main",
        ]


def test_member_remove_prints_the_new_quorum(fake, run):
    rows = [Member(number, f"n{number}", (f"http://p:{number}",)) for number in (1, 2, 3)]
    fake.responses["member_list"] = MemberListResponse(members=rows)
    fake.responses["member_remove"] = MemberRemoveResponse()
    fake.responses["user_list"] = AuthUserListResponse()
    assert run("member", "remove", "2", "--dry-run")[1] == (
        b"would remove member 2 (n2), with the peer URLs http://p:2\n"
        b"2 voting members would remain, of which 2 must be running for the cluster to work\n"
    )
    code, _, err = run("member", "remove", "9", "--dry-run")
    assert (code, "member not found" in err) == (1, True)
    assert {call[0] for call in fake.calls} == {"connect", "member_list", "user_list"}


def test_gateway_documents_are_listed(run, db):
    db.put("gateway/routes/shop", "path: /a\nservice: shop\n")
    assert run("gateway", "delete", "shop", "--dry-run")[1] == b"would delete routes/shop\n"
    assert run("gateway", "delete", "shop", "api", "--dry-run")[0] == 1
    assert db.get("gateway/routes/shop") is not None


def test_instance_keeps_receiving_requests(run, db):
    db.put("services/web/w1", "10.0.0.7:80")
    code, out, _ = run("service", "leave", "web", "w1", "--dry-run")
    assert (code, out) == (0, b"would stop new gateway requests to services/web/w1\n")
    assert db.get("services/web/w1").value == b"10.0.0.7:80"
    assert run("service", "leave", "web", "w2", "--dry-run")[0] == 1


def test_mirror_counts_the_keys_it_would_overwrite(capsys):
    with (
        MemoryServer() as one,
        MemoryServer() as other,
        one.connect() as old,
        other.connect() as new,
    ):
        old.txn(then=[op.put(f"a/{name}", "x") for name in ("1", "2", "3")])
        new.txn(then=[op.put(f"copy/{name}", "x") for name in ("0", "2", "3", "4")])
        source, destination = Client(), Client()
        source.transport, destination.transport = old.transport, new.transport
        preview_mirror(source, destination, b"a/", b"copy/")
        assert len(list(new.items())) == 4
    assert capsys.readouterr().out == (
        "would copy 3 keys, of which 2 already exist\n"
        "would keep 2 other keys at the destination, then follow changes\n"
    )
