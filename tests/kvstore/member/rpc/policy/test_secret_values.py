"""Private keys without a policy, and secret policies on a part of a value."""

import json

import pytest

from kvstore import types as t
from kvstore.documents.embedded_secrets import embedded_secrets, possible_holders
from kvstore.errors import KvError
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.rpc.policy.support import set_policy
from tests.support.cluster import Cluster
from tests.support.private_keys import BODY, private_key
from tests.support.scenario import scenario

USERS = b'[{"name": "ann", "pin": "hunter2", "token": ""}]'


@scenario(size=1)
async def test_private_key_is_masked_in_every_response_but_a_plain_read(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    rest, document = RestClient(host), json.dumps({"key": private_key(), "port": 443}).encode()
    uploaded = await rest("PUT", "/v1/config?prefix=web/&format=json", document)
    assert (uploaded.status, BODY in uploaded.body.decode()) == (200, False)
    for path in (
        "/v1/kv/web/key?history",
        "/v1/history/web/?limit=9",
        "/v1/kv/web/?children",
        "/v1/kv/web/?search=BEGIN",
        "/v1/history/web/?since=1h",
        "/v1/config?prefix=web/&explain",
    ):
        masked, revealed = await rest("GET", path), await rest("GET", f"{path}&reveal")
        assert (masked.status, BODY[:8] in masked.body.decode()) == (200, False), path
        assert BODY[:8] in revealed.body.decode(), path
    for text in ("BEGIN", "absent"):
        assert b'"skipped":["secret"]' in (await rest("GET", f"/v1/kv/web/?search={text}")).body
    assert b"skipped" not in (await rest("GET", "/v1/kv/web/port?search=443")).body
    assert (await rest("GET", "/v1/kv/web/key")).body.decode() == private_key()
    view = await host.call("config_view", t.ConfigViewRequest(t.Reporter([b"web/"])))
    assert [item.secret for item in view.layers[0].items] == [False, False]

    schema = json.dumps({"properties": {"key": {"type": "integer"}}})
    (violation,) = (await set_policy(host, t.Policy(b"web/", schema), dry_run=True)).violations
    assert violation.message == "the value is not an integer"


def test_only_the_private_key_of_a_file_is_masked_in_messages() -> None:
    key = private_key().encode()
    parts = t.secret_parts([(b"listen 443\n" + key, False), (b"plain", False), (b"pin", True)])
    assert parts == [key.strip(), b"pin"]


@pytest.mark.parametrize(
    ("prefix", "expected"),
    [
        ("users/0/pin", ["hunter2"]),
        ("users[0].pin", ["hunter2"]),
        ("users/pin", ["hunter2"]),
        ("users/", ["ann", "hunter2"]),
        ("users/1/pin", []),
        ("users/0/token", []),
    ],
)
def test_policy_names_a_part_of_a_list(prefix: str, expected: list[str]) -> None:
    assert b"users" in possible_holders(prefix.encode())
    secrets = embedded_secrets(b"users", USERS, [prefix.encode()], lambda: None)
    assert [value for _, value in secrets] == expected


@scenario()
async def test_policy_inside_a_stored_value_names_the_key_that_holds_it(cluster: Cluster) -> None:
    leader, (host, _) = await cluster.wait_leader(), await cluster.followers()
    await leader.put(b"app/users", USERS)
    await leader.put(b"file/", b'db: {pin: hunter2, token: ""}\n')
    for prefix, holder in ((b"app/users/0/pin", "app/users"), (b"file/db/pin", "file/")):
        with pytest.raises(KvError, match=f"kvstore policy set {holder} --secret") as raised:
            await set_policy(host, t.Policy(prefix, secret=True))
        assert "hunter2" not in raised.value.message
    assert len(host.machine.policies) == 0
    for prefix in (b"file/db/token", b"file/db/absent", b"app/users", b"app/users/0/pin"):
        await set_policy(host, t.Policy(prefix, secret=True))
    await set_policy(host, t.Policy(b"file/db/pin", secret=True), force=True)


@scenario(size=1)
async def test_upload_that_hides_a_secret_in_a_list_needs_unmask(cluster: Cluster) -> None:
    host = await cluster.wait_leader()
    rest, path = RestClient(host), "/v1/config?prefix=app/&format=json"
    await set_policy(host, t.Policy(b"app/users/0/pin", secret=True))
    document = b'{"users": %b}' % USERS
    assert (await rest("PUT", path, document.replace(b"hunter2", b""))).status == 200
    rejected = await rest("PUT", path, document)
    assert "kvstore policy set app/users --secret" in rejected.json["detail"]
    assert b"hunter2" not in rejected.body + (await rest("GET", "/v1/kv/app/users")).body
    assert (await rest("PUT", f"{path}&unmask", document)).status == 200
    # Once it is stored, the list's other values can change.
    assert (await rest("PUT", path, document.replace(b"ann", b"bob"))).status == 200
