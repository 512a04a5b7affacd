"""The rules for writing one key."""

from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest

from kvstore import connect
from kvstore import types as t
from kvstore.changes.client import run_change
from kvstore.cli.common.changing import batch_change
from kvstore.cli.keys.editor import Draft
from kvstore.client import op, prefix_end
from tests.rules.changes.site import RejectedError, Site
from tests.rules.changes.table import Done, Rejected, Rule, rows

NO_INPUT = Rule(
    name="no input",
    given={"password": "only-copy"},
    ways={"cli": lambda site, it: site.cli(f"put password {it[0]}", stdin=it[1])},
    absent=dict.fromkeys(("rest", "python", "console"), "the value cannot be omitted"),
    outcomes=[
        Rejected("no value", ("", b""), "standard input is empty; .* pass '' as VALUE"),
        Done("empty value", ("''", b""), {"password": ""}),
        Done("one byte", ("", b"\n"), {"password": "\n"}),
        Done("empty file", ("-", b""), {"password": ""}),
    ],
)


def with_reader(site: Site) -> None:
    site.db.apply("shop/", {"greeting": "hello", "port": 80})
    site.db.put("drafts/greeting", "hey")
    site.define("shop", "shop/")


def edit(site: Site, key: str, options: str) -> object:
    with mock.patch.object(Draft, "edit", lambda draft: draft.write(b"hey") or 10):
        return site.cli(f"edit {key} {options}")


def console_put(site: Site, key: str, options: str) -> object:
    batch = t.BatchRequest(success=[op.put(key, "hey")])
    return site.change(t.ChangeRequest(batch=batch, force=bool(options)))


BROKEN_READER = Rule(
    name="key that breaks a reader",
    prepare=with_reader,
    ways={
        "cli": lambda site, it: site.cli(f"put {it[0]} hey {it[1]}"),
        "cli: ttl": lambda site, it: site.cli(f"put {it[0]} hey --ttl 600 {it[1]}"),
        "cli: txn": lambda site, it: site.cli(f"txn {it[1]}", f"\nput {it[0]} hey\n".encode()),
        "cli: cp": lambda site, it: site.cli(f"cp drafts/greeting {it[0]} {it[1]}"),
        "cli: edit": lambda site, it: edit(site, *it),
        "console": lambda site, it: console_put(site, *it),
    },
    absent=dict.fromkeys(("rest", "python"), "a put of a key without a type is literal"),
    outcomes=[
        Rejected(
            "value and folder",
            ("shop/greeting/en", ""),
            "would break a reader.*[Ff]orce",
            kind="breaks_reader",
        ),
        Done("forced", ("shop/greeting/en", "--force"), {"shop/greeting/en": "hey"}),
        Done("new property", ("shop/farewell", ""), {"shop/farewell": "hey"}),
    ],
)


@rows(NO_INPUT, BROKEN_READER)
def test_rule(row, site):
    row.check(site)


def test_rollout_without_input_is_rejected(site):
    with pytest.raises(RejectedError, match="standard input is empty"):
        site.cli("put password --rollout --steps none")


@pytest.mark.parametrize(
    "line",
    [
        "mv drafts/greeting shop/greeting/en",
        "put shop/greeting/en hey --rollout --steps none",
    ],
)
def test_other_commands_do_not_break_a_reader(site, line):
    with_reader(site)
    with pytest.raises(RejectedError, match="would break a reader"):
        site.cli(line)
    assert site.db.get("shop/greeting/en") is None


def test_only_the_branch_that_runs_is_checked(site):
    with_reader(site)
    branches = "\n\nput shop/motd hey\n\nput shop/motd/en hey\nput shop/port/http 80\n"
    assert site.cli("txn", f'value("shop/port") = "80"{branches}'.encode()) == "SUCCESS\n\nOK\n"
    with pytest.raises(RejectedError, match="would break a reader"):
        site.cli("txn", f'value("shop/port") = "81"{branches}'.encode())


def test_rejected_put_leaves_no_lease(site):
    with_reader(site)
    with pytest.raises(RejectedError):
        site.cli("put shop/greeting/en hey --ttl 600")
    assert site.cli("lease list") == "found 0 leases\n"


def test_concurrent_puts_of_one_key_all_succeed(site):
    with_reader(site)

    def put(number: int) -> int:
        batch = t.BatchRequest(success=[op.put("shop/port", str(number))])
        with connect(site.url, timeout=60) as db:
            return run_change(db.transport, batch_change(batch, force=False)).revision

    with ThreadPoolExecutor(32) as pool:
        assert len(set(pool.map(put, range(64)))) == 64


def test_user_who_may_only_write_can_put_and_delete(site):
    with_reader(site)
    client = site.client
    for name in ("root", "writer"):
        client.user_add(name, "secret")
        client.role_add(name)
        client.user_grant_role(name, name)
    client.role_grant_permission("writer", t.PermissionType.WRITE, b"shop/", prefix_end(b"shop/"))
    client.auth_enable()

    for line, output in (
        ("put shop/port 81", "OK"),
        ("put shop/a b --ttl 60", "OK"),
        ("del shop/a", "1"),
    ):
        assert site.cli(f"{line} --user writer:secret") == f"{output}\n"
