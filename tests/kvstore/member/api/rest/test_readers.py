"""``GET /v1/readers``, and the warnings about the readers that a write breaks."""

import asyncio
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace

from kvstore import types as t
from kvstore.member.node.peer_notes import PULL_SECONDS
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.member.rpc.readers import registry
from kvstore.member.rpc.readers.forgotten import FORGOTTEN_MAX, Forgetting, ForgottenReaders
from kvstore.schemas.time_limit import TimeLimitExceeded
from tests.kvstore.member.api.rest_client import RestClient
from tests.kvstore.member.api.rest_readers import LAYERS, define, patch, read, ready
from tests.kvstore.member.rpc.keyring import READ, add_user, enable, log_in
from tests.kvstore.member.rpc.rollouts.support import report, status
from tests.support.cluster import Cluster
from tests.support.findings import texts
from tests.support.host import Host
from tests.support.scenario import run_scenario, scenario


async def listing(host: Host, prefix: str = "", caller: CallContext = ANONYMOUS_CALLER) -> Any:
    return (await RestClient(host, caller)("GET", f"/v1/readers/{prefix}")).json


def test_item_override_warns_once_if_it_drops_other_items() -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(leader := await ready(cluster))
        await patch(client, "base/", {"ids": [1, 2, 3], "zones": ["eu", "us"]})
        (without_reader,) = await patch(client, "prod/", {"zones[0]": "ap"})
        assert "other items and fields are dropped" in without_reader
        await define(leader, "shop", formats=("env",))
        assert await patch(client, "prod/", {"ids[1]": 9}) == []
        (warning,) = await patch(client, "prod/", {"ids[0]": 8})
        assert "drops 1 other value of the list base/ids" in warning
        assert await patch(client, "prod/", {"ids[0]": 7}) == []
        (warning,) = await patch(client, "prod/", {"db": {"Port": 2}})
        assert "base/db/port has no effect in properties" in warning

    run_scenario(work, 1)


def test_members_merge_their_readers_without_a_write() -> None:
    async def work(cluster: Cluster) -> None:
        leader = await ready(cluster)
        first, second = await cluster.followers()
        revision = leader.machine.store.revision
        for host, query in (
            (first, f"{LAYERS}&format=json&required"),
            (second, "/v1/config?prefix=prod/"),
            (first, "/v1/config?prefix=prod/&format=json&stored"),
            (second, f"{LAYERS}&format=json&required"),
        ):
            await asyncio.sleep(1)
            assert await read(host, query) == 200
        result = await listing(leader, "prod/db")
        assert (result["revision"], result["missing_members"]) == (revision, [])
        latest, plain = result["readers"]
        assert result["complete_since"] < plain["last_read"] < latest.pop("last_read")
        assert (plain["prefixes"], plain["format"]) == (["prod/"], "")
        assert latest == {
            "user": "",
            "address": "10.0.0.7",
            "prefixes": ["base/", "prod/"],
            "format": "json",
            "required": True,
            "revision": revision,
            "failed": False,
        }
        assert (await listing(leader, "other/"))["readers"] == []
        await leader.call("delete_range", t.DeleteRangeRequest(b"prod/", b"prod0"))
        assert await read(leader, f"{LAYERS}&format=json&required") == 409
        (failed,) = (await listing(first, "base/"))["readers"]
        assert (failed["failed"], failed["revision"]) == (True, revision)

    run_scenario(work, 1)


def test_list_names_the_members_that_it_lacks_and_since_when_it_is_complete() -> None:
    async def work(cluster: Cluster) -> None:
        leader = await ready(cluster)
        follower, _ = await cluster.followers()
        await read(leader, f"{LAYERS}&format=env")
        (reader,) = (await listing(leader))["readers"]
        follower.pause(registry.SILENT_SECONDS / 2)
        result = await listing(leader)
        assert (result["complete_since"], len(result["readers"])) == (None, 1)
        assert result["missing_members"][0].endswith("it is unreachable")
        started = leader.service.now()
        assert await patch(RestClient(leader), "prod/", {"path": "/"}) == []
        assert leader.service.now() - started < registry.PEER_SECONDS_MAX

        await asyncio.sleep(registry.SILENT_SECONDS)
        await follower.stop()
        await follower.start()
        await asyncio.sleep(5)
        assert (await listing(leader))["complete_since"] > reader["last_read"]

    run_scenario(work, 2)


@pytest.mark.parametrize(
    ("field", "revision"), [(b"\xb2served_age_seconds\x01", 42), (b"\xa5other\x01", 0)]
)
def test_peer_revision_counts_only_with_the_time_of_its_read(field: bytes, revision: int) -> None:
    row = (
        b"\x8a\xa4user\xa1u\xa7address\xa1a\xa8prefixes\x91\xc4\x02p/\xa6format\xa3env"
        b"\xabis_required\xc3\xabage_seconds\x01\xa8revision\x2a\xaahas_failed\xc2\xa5later\x00"
    )
    golden = b"\x82\xb0complete_seconds\x02\xa7readers\x91" + row + field

    async def work(cluster: Cluster) -> None:
        leader = await cluster.wait_leader()
        first, second = await cluster.followers()
        first.node.peers.serve("config.readers", lambda _, reply: reply(golden))
        second.node.peers.serve("config.readers", lambda _, reply: reply(b"\xc0"))
        response = await leader.call("config_readers", t.ConfigReadersRequest())
        (reader,) = response.readers
        assert replace(reader, time=0) == t.ConfigReader(
            "u", "a", [b"p/"], "env", True, 0, revision
        )
        assert response.missing_members[0].endswith("its response is malformed")

    run_scenario(work, 5)


def test_write_warns_about_the_layers_and_format_of_each_reader() -> None:
    async def work(cluster: Cluster) -> None:
        client = RestClient(leader := await ready(cluster))
        follower, _ = await cluster.followers()
        schema = '{"properties": {"db": {"properties": {"port": {"type": "integer"}}}}}'
        await leader.call("policy_set", t.PolicySetRequest(t.Policy(b"base/", schema=schema)))
        assert await patch(client, "prod/&dry_run", {"path": "/", "db": {"port": "many"}}) == []
        await define(follower, "shop")
        assert await patch(client, "prod/&dry_run", {"path": "/"}) == []
        (warning,) = await patch(client, "prod/&dry_run&force", {"db": {"port": "many"}})
        assert warning.startswith("service shop reads base/ + prod/ in json format: ")
        assert "port" in warning
        await define(follower, "shop", formats=("json", "env"))
        assert await patch(client, "other/", {"path": "/"}) == []
        (warning,) = await patch(client, "prod/&force", {"path": "/"})
        assert "in env format:" in warning
        assert "protected variable PATH" in warning
        assert await read(leader, f"{LAYERS}&format=env") == 409
        assert await patch(client, "prod/", {"name": "shop"}) == []

    run_scenario(work, 3)


def test_caller_learns_nothing_about_layers_that_it_may_not_read() -> None:
    async def work(cluster: Cluster) -> None:
        host = await ready(cluster)
        await add_user(host, "dev", (t.PermissionType.READWRITE, b"base/", b"base0"))
        await add_user(host, "guest", (READ, b"base/", b"base0"))
        root = await enable(host)
        dev, guest = await log_in(host, "dev"), await log_in(host, "guest")
        await read(host, f"{LAYERS}&format=env&optional=base/", root)
        await read(host, "/v1/config?prefix=prod/&format=json", root)
        assert await read(host, f"{LAYERS}&format=yaml", dev) == 403
        await report(host, t.Reporter([b"base/", b"prod/"], "a", "s"), root)
        await report(host, t.Reporter([b"base/", b"test/"], "b", "s"), root)
        assert len((await listing(host, "", root))["readers"]) == 2
        (reader,) = (await listing(host, "", dev))["readers"]
        assert (reader["user"], reader["prefixes"]) == ("root", ["base/", "(hidden)"])
        assert (await RestClient(host, dev)("GET", "/v1/readers/prod/")).status == 403
        first, second = (each.prefixes for each in (await status(host, b"", dev)).instances)
        assert (first[0], first[1][:7], second[1][:7]) == (b"base/", b"(hidden", b"(hidden")
        assert first != second

        await define(host, "shop", caller=root, formats=("env",), optional=("base/",))
        (warning,) = await patch(RestClient(host, dev), "base/&dry_run&force", {"path": "/"})
        assert warning.startswith("service (hidden) reads base/ + (hidden) in env format: ")
        assert "PATH" in warning, "the cause lies in a layer that the caller may read"
        assert "prod/" not in warning
        probe = t.CheckRequest([t.PutRequest(b"base/path", b"/")], is_planned=True)
        assert texts(await host.call("check", probe, guest)) == []

        await define(host, "strict", caller=root, formats=("env",))
        deletion = t.DeleteRangeRequest(b"base/", b"base0")
        probe = t.CheckRequest(deletes=[deletion], is_planned=True)
        undefined, required = sorted(
            texts(await host.call("check", probe, dev)),
            key=lambda warning: "reading it fails" in warning,
        )
        assert undefined.endswith("base/ has no keys"), "only the instance without a definition"
        assert " reads base/ + (hidden)" in undefined
        assert required.startswith("service (hidden) reads base/ + (hidden) in env format")
        assert "reading it fails: there are no keys under base/," in required

    run_scenario(work, 4)


@scenario(1)
async def test_refresh_is_not_a_read_and_an_idle_one_raises_no_alert(cluster: Cluster) -> None:
    leader, url = await ready(cluster), f"{LAYERS}&required&format=json"
    follower, _ = await cluster.followers()

    async def refresh(host: Host, kind: str = "true") -> Any:
        await asyncio.sleep(1)
        agent = RestClient(host, replace(ANONYMOUS_CALLER, address="10.0.0.7"))
        await agent("GET", url, x_kvstore_refresh=kind)
        (reader,) = (await listing(leader))["readers"]
        return reader

    unknown = await refresh(leader)
    assert (unknown["last_read"], unknown["revision"]) == (None, 0)
    await read(leader, url)
    (served,) = (await listing(leader))["readers"]
    await patch(RestClient(leader), "base/", {"password": "second"})
    assert await refresh(follower) == await refresh(leader) == served
    await read(follower, url)
    assert (await refresh(leader))["revision"] == served["revision"] + 1

    await leader.call("delete_range", t.DeleteRangeRequest(b"prod/", b"prod0"))
    for kind, is_failing in (("idle", False), ("true", True)):
        assert (await refresh(leader, kind))["failed"] == is_failing
        assert leader.service.handlers.readers.table.count_failing() == is_failing


@scenario(1, size=1)
async def test_write_to_a_shared_layer_warns_about_a_readers_override(cluster: Cluster) -> None:
    client = RestClient(host := await ready(cluster))
    await define(host, "shop")
    assert await patch(client, "base/", {"db": {"port": 2}}) == []
    assert await patch(client, "prod/", {"db": {"host": "db2"}}) == []
    (warning,) = await patch(client, "base/", {"db": {"host": "new"}})
    assert warning.endswith("overridden by prod/db/host")

    await client("PUT", "/v1/config?prefix=base/&format=json&whole", b'{"db.host": "a", "n": 1}')
    assert await patch(client, "base/", {"n": 2}) == []
    assert await patch(client, "base/", {"db.host": "b"}) == [warning]

    await add_user(host, "dev", (t.PermissionType.READWRITE, b"base/", b"base0"))
    await enable(host)
    dev = RestClient(host, await log_in(host, "dev"))
    (hidden,) = await patch(dev, "base/", {"db.host": "c"})
    assert hidden.endswith("overridden by (hidden)")
    assert await patch(dev, "base/", {"n": 3}) == []


@scenario(1)
async def test_deleting_a_secret_names_the_services_that_are_reading_it(cluster: Cluster) -> None:
    leader = await ready(cluster)
    client = RestClient((await cluster.followers())[0])
    await patch(client, "prod/", {"pin": "1234", "color": "red"})
    await leader.call("policy_set", t.PolicySetRequest(t.Policy(b"prod/pin", secret=True)))
    await define(leader, "shop")
    assert await patch(client, "prod/&dry_run", {"pin": None}) == [], "nothing runs"
    for name in "ab":
        reporter = t.Reporter([b"base/", b"prod/"], name, "1")
        await report(leader, reporter, service="shop")
    expected = ["this deletes the secret prod/pin, which service shop is reading"]
    assert await patch(client, "prod/", {"color": None}) == []
    assert await patch(client, "prod/", {"pin": "5678"}) == []
    assert await patch(client, "prod/&dry_run", {"pin": None}) == expected
    deletion = await client("DELETE", "/v1/kv/prod/pin")
    assert [deletion.headers["X-Kvstore-Warning"]] == expected


@scenario(1)
async def test_instance_counts_once_on_every_member_until_it_exits(cluster: Cluster) -> None:
    client = RestClient(leader := await ready(cluster))
    follower, _ = await cluster.followers()
    reporter = t.Reporter([b"base/", b"prod/", b"services/db/"], "a", "1", format="x" * 100)
    await report(follower, reporter)
    await leader.put(b"services/db/a", b"a:1")
    (warning,) = await patch(client, "base/", {"db": {"host": "a"}})
    assert "reads base/ + prod/: a changed value has no effect there" in warning
    deletes = [t.DeleteRangeRequest(b"services/db/a")]
    probe = t.CheckRequest(deletes=deletes, is_planned=True)
    assert texts(await leader.call("check", probe)) == []

    await report(follower, t.Reporter([b"other/"], "b", "1"))
    await report(follower, reporter, remove=True)
    assert await patch(client, "base/", {"db": {"host": "b"}}) == []
    await report(follower, reporter)
    await client("GET", f"{LAYERS}&format=json")
    assert len(await patch(client, "base/", {"db": {"host": "c"}})) == 1


@scenario(1)
async def test_override_of_a_secret_is_rejected_unless_it_is_secret_too(cluster: Cluster) -> None:
    client = RestClient(leader := await ready(cluster))
    follower, _ = await cluster.followers()

    async def set_policy(prefix: str) -> None:
        assert (await client("PUT", f"/v1/policies/{prefix}", b'{"secret": true}')).status < 300

    await set_policy("base/pin")
    await patch(client, "base/", {"pin": "shared"})
    await patch(client, "host/", {"pin": "own"})
    await define(follower, "shop", "base/", "prod/", "host/")
    put = t.CheckRequest([t.PutRequest(b"prod/pin", b"hunter2")])
    (warning,) = texts(await leader.call("check", put))
    assert warning.startswith("prod/pin overrides the secret base/pin")
    assert warning.endswith("kvstore policy set prod/pin --secret")
    assert "hunter2" not in warning

    await leader.call("delete_range", t.DeleteRangeRequest(b"host/pin"))
    await define(follower, "mail", formats=("yaml",))
    rejected = await client("PATCH", "/v1/config?prefix=prod/", b'{"pin": "hunter2"}')
    assert rejected.status == 409
    assert warning in rejected.json["error"]
    assert await patch(client, "prod/&unmask", {"pin": "hunter2"}) == []
    assert await patch(client, "prod/", {"pin": "hunter3"}) == [warning]
    assert await patch(client, "prod/", {"db": {"host": "db2"}}) == []
    await set_policy("prod/pin")
    assert await patch(client, "prod/", {"pin": "masked"}) == []

    await add_user(leader, "dev", (t.PermissionType.READWRITE, b"host/", b"host0"))
    await enable(leader)
    dev = RestClient(leader, await log_in(leader, "dev"))
    rejected = await dev("PATCH", "/v1/config?prefix=host/", b'{"pin": "over hidden layers"}')
    assert "host/pin overrides the secret (hidden), but" in rejected.json["error"]


def test_forgotten_reader_stays_forgotten_on_every_member() -> None:
    async def work(cluster: Cluster) -> None:
        leader = await ready(cluster)
        follower, absent = await cluster.followers()
        await read(follower, f"{LAYERS}&format=env")
        await asyncio.sleep(2 * PULL_SECONDS)
        cluster.wire.cut(leader.member_id, absent.member_id)
        forgotten = await RestClient(leader)("DELETE", "/v1/readers/prod/?address=10.0.0.7")
        assert forgotten.json == {"forgotten": 1}
        assert (await listing(follower))["readers"] == []
        cluster.wire.heal()
        await asyncio.sleep(3 * PULL_SECONDS)
        assert [(await listing(host))["readers"] for host in cluster.up] == [[]] * 3
        await read(follower, f"{LAYERS}&format=env")
        assert [len((await listing(host))["readers"]) for host in cluster.up] == [1] * 3

    run_scenario(work, 3)


def test_oldest_forgetting_is_dropped_at_the_limit() -> None:
    forgotten = ForgottenReaders(lambda: 5000.0)
    for number in range(FORGOTTEN_MAX + 1):
        forgotten.merge(Forgetting(b"shop/", str(number)), float(number))
    assert [forgotten.covers(each, [b"shop/"], 6000.0) for each in "01"] == [False, True]


@scenario(1, size=1)
async def test_writer_without_read_permission_is_checked_and_tests_no_guess(
    cluster: Cluster,
) -> None:
    client = RestClient(host := await ready(cluster))
    await patch(client, "base/", {"debug": True, "pin": "1234", "db": {"pin": "1234"}})
    await patch(client, "prod/", {"pin": "own"})
    await define(host, "shop", formats=("json", "properties"))
    await define(host, "job", "base/", "last/")
    await host.put(b"last/a", b"1")
    write = t.PermissionType.WRITE
    await add_user(host, "ci", (write, b"base/", b"base0"), (write, b"last/", b"last0"))
    root = await enable(host)
    ci = RestClient(host, caller := await log_in(host, "ci"))
    rejected = await ci("PUT", "/v1/kv/last/debug", b"off")
    assert "not true or false, unlike (hidden)" in rejected.json["error"]
    assert (await ci("DELETE", "/v1/kv/last/a")).status == 204
    assert (await host.call("range", t.RangeRequest(b"last/"), root)).count == 1
    await host.call("put", t.PutRequest(b"last/pin", b"own"), root)
    for key in (b"base/pin", b"base/db.pin"):
        checks = (t.CheckRequest([t.PutRequest(key, each)]) for each in (b"1234", b"1235"))
        right, wrong = [texts(await host.call("check", each, caller)) for each in checks]
        assert right == wrong != []
    await host.call("put", t.PutRequest(b"prod/debug", b"false"), root)
    rejected = await ci("DELETE", "/v1/kv/base/debug")
    assert "(hidden) is true or false only because" in rejected.json["error"]


@pytest.mark.parametrize(
    ("format_name", "stored", "key", "guess"),
    [
        ("properties", {"two/": "db: {pin: s1}"}, "two/db.pin", "%s"),
        ("properties", {"two/db.json": '{"pin": "s1"}'}, "two/db.json.pin", "%s"),
        ("properties", {"two/db/pin": "s1"}, "two/", "db.pin: %s"),
        ("properties", {"two/a/b.json": '{"pin": "s1"}'}, "two/a.b.json", '{"pin": "%s"}'),
        ("properties", {"two/": "pins: [s1]"}, "two/pins[0]", "%s"),
        ("properties", {"one/": "pins: [s1]", "two/pins[5]": "x"}, "two/pins[0]", "%s"),
        ("env", {"one/db": "on", "two/": "db: {pin: s1}"}, "two/db.pin", "%s"),
        ("dotnet", {"two/": "db: {pin: s1}"}, "two/DB:Pin", "%s"),
        ("dotnet", {"two/": "pins: [s1]"}, "two/pins:0", "%s"),
        ("dotnet", {"one/": "pins: [s1, b]", "two/pins[1]": "c"}, "two/pins:0", "%s"),
    ],
)
def test_writer_tests_no_guess_of_a_value_in_a_file_or_object(
    format_name: str, stored: dict[str, str], key: str, guess: str
) -> None:
    async def work(cluster: Cluster) -> None:
        host = await ready(cluster)
        for name, value in ({"one/a": "1"} | stored).items():
            await host.put(name.encode(), value.encode())
        await define(host, "shop", "one/", "two/", formats=(format_name,))
        await add_user(host, "ci", (t.PermissionType.WRITE, b"two/", b"two0"))
        root = await enable(host)
        caller = await log_in(host, "ci")

        async def findings(key: str, value: str, caller: CallContext) -> list[t.Notice]:
            request = t.CheckRequest([t.PutRequest(key.encode(), value.encode())])
            return list((await host.call("check", request, caller)).findings)

        right, wrong = [await findings(key, guess % each, caller) for each in ("s1", "s2")]
        assert right == wrong
        assert t.NoticeKind.BROKEN_READER in [each.kind for each in right]
        assert await findings(key, guess % "s1", root) != await findings(key, guess % "s2", root)
        assert await findings("two/other", "s1", caller) == []

    run_scenario(work, 1, size=1)


@scenario(1, size=1)
async def test_writer_overrides_a_value_of_an_unreadable_file(cluster: Cluster) -> None:
    host = await ready(cluster)
    await host.put(b"two/", b"db: {pin: s1}")
    await define(host, "shop", "base/", "two/", formats=("properties", "env", "dotnet"))
    await add_user(host, "ci", (t.PermissionType.WRITE, b"two/", b"two0"))
    await enable(host)
    request = t.CheckRequest([t.PutRequest(b"two/db/pin", b"s2")])
    assert texts(await host.call("check", request, await log_in(host, "ci"))) == []
    # Names that cannot be compared in time count as repeated.
    with mock.patch("kvstore.schemas.document.keys_with_repeated_names") as search:
        search.side_effect = TimeLimitExceeded
        request = t.CheckRequest([t.PutRequest(b"two/db.pin", b"s1")])
        response = await host.call("check", request, await log_in(host, "ci"))
    assert t.NoticeKind.BROKEN_READER in [each.kind for each in response.findings]
