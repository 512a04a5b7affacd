"""Members tell an expiry from every deliberate removal."""

from collections.abc import Callable, Iterator

import pytest

from kvstore import types as t
from kvstore.client import Client, Store
from kvstore.store.apply import expiries
from kvstore.testing import MemoryServer
from kvstore.types import calls
from tests.e2e.conftest import add_users
from tests.support.expiry import expire

KEY, VALUE = b"services/web/1", b'{"address":"a:1","health":"/"}'
ACTIONS: dict[str, Callable[[Client], object]] = {
    "expired: nothing": lambda _: None,
    "expired: another token is revoked": lambda root: root.token_revoke("other"),
    "expired: the token is rotated": lambda root: root.call(
        calls.TOKEN_ROTATE, t.TokenRotateRequest("app", overlap=60)
    ),
    "expired: compaction": lambda root: root.compact(Store(root.transport).put("a", "b")),
    "removed: the token is revoked": lambda root: root.token_revoke("app"),
    "removed: its secret is replaced": lambda root: root.call(
        calls.TOKEN_ROTATE, t.TokenRotateRequest("app", overlap=0)
    ),
    "removed: its role is deleted": lambda root: root.role_delete("web"),
    "removed: the key is deleted": lambda root: root.delete(KEY),
    "removed: another service has the address": lambda root: root.put("services/db/1", "a:1"),
}


@pytest.fixture
def server() -> Iterator[MemoryServer]:
    with MemoryServer() as server:
        yield server


@pytest.fixture
def root(server: MemoryServer) -> Client:
    """Register an instance with a service token, and return a client for root."""
    permission = "web", t.PermissionType.READWRITE, b"services/web/"
    add_users(Client.of(server.connect().transport), permission)
    root = Client.of(server.connect(user="root", password="root-secret").transport)
    root.token_create("other", ["web"])
    owner = Client.of(server.connect(token=root.token_create("app", ["web"]).token).transport)
    owner.call(calls.LEASE_GRANT, t.LeaseGrantRequest(600, 7))
    owner.call(calls.PUT, t.PutRequest(KEY, VALUE, 7))
    return root


def cause(root: Client) -> str:
    request = t.ExpiriesRequest(b"services/web/", [t.MissingInstance(KEY, "a:1")])
    response = root.call(calls.EXPIRIES, request)
    return "removed" if response.removed else "expired" if response.expired else "unknown"


@pytest.mark.parametrize("expires_first", [False, True])
@pytest.mark.parametrize("action", ACTIONS)
def test_only_a_plain_expiry_counts(
    server: MemoryServer, root: Client, action: str, expires_first: bool
) -> None:
    if expires_first:
        expire(server, 7)
    ACTIONS[action](root)
    expire(server, 7)
    assert cause(root) == action.partition(":")[0]


def test_revoked_lease_is_a_removal(root: Client) -> None:
    root.lease_revoke(7)
    assert cause(root) == "removed"


def test_any_revocation_counts_if_the_owner_is_unknown(server: MemoryServer, root: Client) -> None:
    server.node.applier.machine.expiries.on_lease_end(7)
    expire(server, 7)
    assert cause(root) == "expired"
    root.token_revoke("other")
    assert cause(root) == "removed"


@pytest.mark.parametrize(
    ("limit", "expected"),
    [("INSTANCES_MAX", "unknown"), ("BYTES_MAX", "unknown"), ("LEASE_KEYS_MAX", "removed")],
)
def test_notes_are_bounded(
    server: MemoryServer, root: Client, monkeypatch: pytest.MonkeyPatch, limit: str, expected: str
) -> None:
    monkeypatch.setattr(expiries, limit, 0)
    expire(server, 7)
    assert cause(root) == expected
