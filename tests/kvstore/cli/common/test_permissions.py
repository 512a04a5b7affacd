"""``--dry-run`` fails as the real command would, and names the missing permission."""

import io
import sys
from types import SimpleNamespace

import pytest

from kvstore.client import Client, op, prefix_end
from kvstore.types import OPEN_END, PermissionType
from tests.kvstore.cli.conftest import ask_in_memory

pytest_plugins = ["kvstore.testing.fixtures"]

DENIED = "error: etcdserver: permission denied\nhint: "
ONLY_ROOT = f"{DENIED}only a user with the root role may do this\n"


@pytest.fixture
def log_in(kvstore_server, monkeypatch):
    """Enable authentication, and return a function that logs commands in as a user.

    Ann may read everything and write under ``a/``. Bob may only write under ``b/``.
    """
    with kvstore_server.connect() as store:
        root = Client()
        root.transport = store.transport
        for name in ("root", "ann", "bob"):
            root.user_add(name, name)
            root.role_add(name)
            root.user_grant_role(name, name)
        root.role_grant_permission("ann", PermissionType.READ, b"\0", OPEN_END)
        root.role_grant_permission("ann", PermissionType.WRITE, b"a/", prefix_end(b"a/"))
        root.role_grant_permission("bob", PermissionType.WRITE, b"b/", prefix_end(b"b/"))
        store.txn(then=[op.put(key, "x") for key in ("a/1", "a/2", "b/1")])
        root.auth_enable()

    def log_in(name):
        store = kvstore_server.connect(user=name, password=name)
        ask_in_memory(store, monkeypatch)
        return store

    return log_in


def missing(keys, what="write"):
    hint = "root can allow it with 'kvstore role grant-permission'"
    return f"{DENIED}this user may not {what} {keys}: {hint}\n"


@pytest.mark.parametrize(
    ("message", "keys"),
    [
        ("del b/1", "b/1"),
        ("del b/ --prefix", "all keys that begin with b/"),
        ("del a/1 b/2", "all keys from a/1 up to b/2"),
        ("del a/1 --from-key", "all keys from a/1 onward"),
    ],
)
def test_denied_deletion_fails_like_the_real_command(run, log_in, message, keys):
    store = log_in("ann")
    code, out, err = run(*message.split(), "--dry-run")
    assert (code, out, err) == (1, b"", missing(keys))
    assert run(*message.split())[0] == code
    assert len(list(store.items())) == 3


def test_allowed_deletion_is_listed_but_not_done(run, log_in):
    store = log_in("ann")
    assert run("del", "a/", "--prefix", "--dry-run") == (0, b"would delete 2 keys\na/1\na/2\n", "")
    assert store.get("a/1") is not None


def test_write_only_user_gets_a_note_instead_of_keys(run, log_in):
    log_in("bob")
    code, out, _ = run("del", "b/", "--prefix", "--dry-run")
    assert (code, out) == (
        0,
        b"would delete all keys that begin with b/; this user may not check whether any exist\n",
    )
    assert run("del", "b/1", "--prev-kv", "--dry-run")[2] == missing("b/1", "read and write")
    assert run("del", "b/1", "--prev-kv")[0] == 1
    assert run("del", "b/", "--prefix")[:2] == (0, b"1\n")


def test_lease_revoke_is_denied_for_one_forbidden_key(run, log_in):
    root = log_in("root")
    with root.lease(ttl=60) as lease:
        for key in ("a/1", "b/1"):
            root.put(key, "x", lease=lease)
        log_in("ann")
        name = f"{lease.id:x}"
        code, _, err = run("lease", "revoke", name, "--dry-run")
        assert (code, err) == (1, missing("b/1"))
        assert run("lease", "revoke", name)[0] == 1


@pytest.mark.parametrize(
    "message",
    ["compaction 2", "user delete ann", "role delete ann", "member remove 1", "member replace x"],
)
def test_root_only_commands_are_denied_to_others(run, log_in, message):
    log_in("ann")
    assert run(*message.split(), "--dry-run") == (1, b"", ONLY_ROOT)


@pytest.fixture
def folder(tmp_path):
    """Return a folder of 150 keys, one of which is outside ``a/``."""
    (tmp_path / ".kvstore.yaml").write_text("prefix: ''\n")
    (tmp_path / "a").mkdir()
    for number in range(150):
        (tmp_path / "a" / f"{number}").write_text("y")
    (tmp_path / "zone").write_text("z")
    return str(tmp_path)


def test_one_forbidden_key_rejects_the_plan_before_any_write(run, log_in, folder):
    store = log_in("ann")
    before = len(list(store.items()))
    for mode in ("--dry-run", "--yes"):
        code, _, err = run("apply", "--keys-only", mode, folder)
        assert (code, "this change needs write permission on zone;" in err) == (1, True)
    assert len(list(store.items())) == before


def test_read_only_user_can_see_the_diff(run, log_in, folder):
    log_in("ann")
    code, out, err = run("diff", "--prune=false", "--keys-only", folder)
    assert (code, out.endswith(b"added zone\n")) == (1, True)
    assert err.startswith(
        "not all of this can be applied: etcdserver: permission denied (this change needs "
    )


def test_gateway_and_service_commands_are_denied(run, log_in):
    root = log_in("root")
    root.put("gateway/routes/shop", "path: /a\nservice: shop\n")
    root.put("services/web/w1", "10.0.0.7:80")
    root.put("services/web/w2", "10.0.0.8:80")
    log_in("ann")
    assert run("gateway", "delete", "shop", "--dry-run")[2] == missing("gateway/routes/shop")
    for command in ("leave", "drain", "deregister"):
        message = ("service", command, "web", "w1")
        assert run(*message, "--dry-run")[2] == missing("services/web/w1")
        assert run(*message)[0] == 1


def test_txn_is_denied_for_the_untaken_branch(run, log_in, monkeypatch):
    store = log_in("ann")

    def typed(text):
        monkeypatch.setattr(sys, "stdin", SimpleNamespace(buffer=io.BytesIO(text)))

    typed(b'mod("a/1") > "0"\n\ndel a/1\nput a/3 x\n\ndel b/1\n\n')
    assert run("txn", "--dry-run")[0] == 1
    typed(b'mod("a/1") > "0"\n\ndel a/1\nput a/3 x\n\nget a/1\n\n')
    assert run("txn", "--dry-run")[:2] == (
        0,
        b"SUCCESS\nwould write a/3\nwould delete 1 key\na/1\n",
    )
    assert store.get("a/1") is not None
    assert store.get("a/3") is None
