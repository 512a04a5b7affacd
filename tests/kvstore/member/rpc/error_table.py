"""Every client-visible error of etcd 3.7, with helpers for tests that trigger them.

This is deliberately independent of ``kvstore/errors.py``, so that a mistake there shows.
"""

import re
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, NamedTuple

from tests.kvstore.member.rpc.json_client import JsonClient, JsonObject, JsonResponse
from tests.support.cluster import Cluster
from tests.support.scenario import run_scenario


class Row(NamedTuple):
    """One error."""

    name: str
    code: int
    status: int
    message: str


STATUS = {1: 499, 2: 500, 3: 400, 4: 504, 5: 404, 7: 403}
STATUS |= {8: 429, 9: 400, 11: 400, 14: 503, 15: 500, 16: 401}
"""The HTTP status for each gRPC code, as in etcd's gateway. Overload differs: it gets 429."""

WORDS = """
EMPTY_KEY 3 etcdserver: key is not provided
KEY_NOT_FOUND 3 etcdserver: key not found
VALUE_PROVIDED 3 etcdserver: value is provided
LEASE_PROVIDED 3 etcdserver: lease is provided
TOO_MANY_OPS 3 etcdserver: too many operations in txn request
DUPLICATE_KEY 3 etcdserver: duplicate key given in txn request
INVALID_SORT_OPTION 3 etcdserver: invalid sort option
INVALID_CLIENT_API_VERSION 3 etcdserver: invalid client api version
REQUEST_TOO_LARGE 3 etcdserver: request is too large
MEMBER_BAD_URLS 3 etcdserver: given member URLs are invalid
USER_EMPTY 3 etcdserver: user name is empty
ROLE_EMPTY 3 etcdserver: role name is empty
AUTH_FAILED 3 etcdserver: authentication failed, invalid user ID or password
PERMISSION_NOT_GIVEN 3 etcdserver: permission not given
INVALID_AUTH_MANAGEMENT 3 etcdserver: invalid auth management
AUTH_OLD_REVISION 3 etcdserver: revision of auth store is old
WRONG_DOWNGRADE_VERSION_FORMAT 3 etcdserver: wrong downgrade target version format
INVALID_DOWNGRADE_TARGET_VERSION 3 etcdserver: invalid downgrade target version
LEASE_NOT_FOUND 5 etcdserver: requested lease not found
MEMBER_NOT_FOUND 5 etcdserver: member not found
LEASE_EXIST 9 etcdserver: lease already exists
MEMBER_EXIST 9 etcdserver: member ID already exist
PEER_URL_EXIST 9 etcdserver: Peer URLs already exists
MEMBER_NOT_LEARNER 9 etcdserver: can only promote a learner member
LEARNER_NOT_READY 9 etcdserver: can only promote a learner member which is in sync with leader
TOO_MANY_LEARNERS 9 etcdserver: too many learner members in cluster
CLUSTER_ID_MISMATCH 9 etcdserver: cluster ID mismatch
ROOT_USER_NOT_EXIST 9 etcdserver: root user does not exist
ROOT_ROLE_NOT_EXIST 9 etcdserver: root user does not have root role
USER_ALREADY_EXIST 9 etcdserver: user name already exists
USER_NOT_FOUND 9 etcdserver: user name not found
ROLE_ALREADY_EXIST 9 etcdserver: role name already exists
ROLE_NOT_FOUND 9 etcdserver: role name not found
ROLE_NOT_GRANTED 9 etcdserver: role is not granted to the user
PERMISSION_NOT_GRANTED 9 etcdserver: permission is not granted to the role
AUTH_NOT_ENABLED 9 etcdserver: authentication is not enabled
NOT_LEADER 9 etcdserver: not leader
BAD_LEADER_TRANSFEREE 9 etcdserver: bad leader transferee
NOT_CAPABLE 9 etcdserver: not capable
NOT_SUPPORTED_FOR_LEARNER 9 etcdserver: rpc not supported for learner
CLUSTER_VERSION_UNAVAILABLE 9 etcdserver: cluster version not found during downgrade
DOWNGRADE_IN_PROCESS 9 etcdserver: cluster has a downgrade job in progress
NO_INFLIGHT_DOWNGRADE 9 etcdserver: no inflight downgrade job
COMPACTED 11 etcdserver: mvcc: required revision has been compacted
FUTURE_REVISION 11 etcdserver: mvcc: required revision is a future revision
LEASE_TTL_TOO_LARGE 11 etcdserver: too large lease TTL
NO_SPACE 8 etcdserver: mvcc: database space exceeded
PERMISSION_DENIED 7 etcdserver: permission denied
INVALID_AUTH_TOKEN 16 etcdserver: invalid auth token
NO_LEADER 14 etcdserver: no leader
LEADER_CHANGED 14 etcdserver: leader changed
STOPPED 14 etcdserver: server stopped
TIMEOUT 14 etcdserver: request timed out
TIMEOUT_LEADER_FAIL 14 etcdserver: request timed out, possibly due to previous leader failure
TIMEOUT_CONNECTION_LOST 14 etcdserver: request timed out, possibly due to connection lost
TIMEOUT_WAIT_APPLIED 14 etcdserver: request timed out, waiting for the applied index took too long
UNHEALTHY 14 etcdserver: unhealthy cluster
CORRUPT 15 etcdserver: corrupt cluster
WATCH_CANCELED 1 etcdserver: watch canceled
CANCELED 1 etcdserver: request canceled
DEADLINE_EXCEEDED 4 context deadline exceeded
MEMBER_NOT_ENOUGH_STARTED 2 etcdserver: re-configuration failed due to not enough started members
TOO_MANY_REQUESTS 2 etcdserver: too many requests
NO_PASSWORD_USER 2 auth: authentication failed, password was given for no password user
TIMEOUT_LEADER_TRANSFER 2 etcdserver: request timed out, leader transfer took too long
UNKNOWN_METHOD 2 etcdserver: unknown method
NOT_PRIMARY_LESSOR 2 not a primary lessor
PASSWORD_TOO_LONG 2 bcrypt: password length exceeds 72 bytes
ELECTION_NO_LEADER 2 election: no leader
ELECTION_NOT_LEADER 2 election: not leader
ELECTION_LEADER_MISSING 2 "leader" field must be provided
"""
"""The name, gRPC code and message of each error."""

ROWS = [
    Row(name, int(code), 429 if name == "TOO_MANY_REQUESTS" else STATUS[int(code)], message)
    for name, code, message in (line.split(" ", 2) for line in WORDS.strip().splitlines())
]
TABLE = {row.name: row for row in ROWS}

UNTRIGGERED = {
    "MEMBER_EXIST": "IDs derive from URLs and time, and duplicate URLs are rejected first",
    "CLUSTER_ID_MISMATCH": "members tell each other, not clients",
    "NOT_CAPABLE": "no call needs a command that a former version does not know",
    "NO_INFLIGHT_DOWNGRADE": "calling off a downgrade that is none succeeds, as in etcd",
    "CLUSTER_VERSION_UNAVAILABLE": "a downgrade waits for it within the request's time",
    "LEADER_CHANGED": "reads are asked again until their time is up",
    "TIMEOUT_LEADER_FAIL": "proposals are sent again until their time is up",
    "TIMEOUT_CONNECTION_LOST": "calls are asked again at the next leader until their time is up",
    "TIMEOUT_WAIT_APPLIED": "lease calls wait within the request's time",
    "NOT_PRIMARY_LESSOR": "renewals wait for a leader within the request's time",
    "NO_PASSWORD_USER": "it would reveal that the user exists",
    "WATCH_CANCELED": "the client has disconnected and cannot receive it",
    "CANCELED": "the client has disconnected and cannot receive it",
}
"""Errors that no call can trigger here, with the reason. Only their table entries are checked."""

Way = list[tuple[str, JsonObject]]
"""A sequence of calls, the last of which fails."""


def triggers[Test: Callable[..., None]](*names: str) -> Callable[[Test], Test]:
    """Declare the errors that a test triggers."""
    return lambda test: test


def declared_errors() -> set[str]:
    """Return the errors that ``triggers`` names in this folder's tests, without importing them."""
    return {
        name
        for path in Path(__file__).parent.glob("test_error_table*.py")
        for names in re.findall(r"^@triggers\(([^)]*)\)", path.read_text("utf-8"), re.MULTILINE)
        for name in re.findall(r'"(\w+)"', names)
    }


def check(name: str, seen: JsonResponse) -> None:
    """Assert that a response is the named error, with the fields that all clients read."""
    row = TABLE[name]
    assert seen.status == row.status, seen
    seen.body.pop("details", None)  # The hint.
    assert seen.body == {"error": row.message, "message": row.message, "code": row.code}


def on_cluster(
    work: Callable[[JsonClient], Awaitable[Any]], *, size: int = 1, **settings: Any
) -> None:
    async def scenario(cluster: Cluster) -> None:
        leader = await cluster.wait_leader()
        await cluster.wait(lambda: leader.machine.cluster_version)
        await work(JsonClient(cluster, leader))

    run_scenario(scenario, 1, size=size, **settings)


async def trigger_error(way: Way, name: str, client: JsonClient) -> None:
    """Make the calls, and assert that the last fails with the named error."""
    *before, (path, body) = way
    for earlier in before:
        await client.call_ok(*earlier)
    check(name, await client.call(path, body))
