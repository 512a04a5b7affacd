"""The agent's ``/v1/config``: equal to a member's, and still there during an outage."""

import json
import shlex
import shutil
import sys
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import pytest

from kvstore.agent.config_url import endpoints, keeper, members
from kvstore.client import Client
from kvstore.health.models import Problem
from kvstore.tools.doctor.diagnose import diagnose
from kvstore.types import Policy
from tests.e2e.agent import SECONDS, Agent, ConsulApi, Reply, agent_thread, finish, token_for
from tests.e2e.cluster import Cluster
from tests.e2e.commands import kvstore
from tests.e2e.conftest import ClusterMaker, add_users
from tests.e2e.processes import Member, Program, read_url, wait_for

pytestmark = pytest.mark.long

SHOP = "config?prefix=shop/&format=json"
COMPARED_HEADERS = (
    *("ETag", "Content-Type", "Cache-Control", "X-Kvstore-Revision", "X-Kvstore-Empty-Prefix"),
)


def api_of(member: Member) -> ConsulApi:
    return ConsulApi(int(member.client_url.rpartition(":")[2]))


def bearer(token: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}"}


def basic(user: str, password: str) -> dict[str, str]:
    return {"Authorization": "Basic " + b64encode(f"{user}:{password}".encode()).decode()}


def fresh(api: ConsulApi, path: str, headers: dict[str, str] | None = None) -> Reply:
    """Return a member's response, repeating a read that a slow machine made stale."""

    def read() -> Reply | None:
        reply = api.get(path, headers)
        return None if reply.status == 503 or "X-Kvstore-Stale" in reply.headers else reply

    return wait_for("a member responds", read, SECONDS)


def stale_body(reply: Reply) -> bytes:
    assert (reply.status, reply.headers["X-Kvstore-Stale"]) == (200, "true"), reply.body
    assert int(reply.headers["Age"]) >= 0
    return reply.body


@pytest.fixture
def api(shared_cluster: Cluster, tmp_path: Path) -> Iterator[ConsulApi]:
    with agent_thread(tmp_path, shared_cluster.urls) as api:
        yield api


@pytest.fixture
def db(shared_cluster: Cluster) -> Iterator[Client]:
    with shared_cluster.client(SECONDS) as client:
        yield client


@pytest.fixture
def quick_failures(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(members, "RETRY_SECONDS", 0.3)


def test_responses_equal_a_members(api: ConsulApi, db: Client, shared_cluster: Cluster):
    db.put("same/a/db/host", "größer")
    db.put("same/b+c/db/port", "1")
    db.put("same/bad/x", b"\xff")
    member = api_of(shared_cluster.members[0])
    layers = "prefix=same/a/&prefix=same/b%2Bc&prefix=same/none/&prefix=same/none2/"
    layers += "&optional=same/none/&optional=same/none2"
    queries = [
        *(f"{layers}&format={name}" for name in ("json", "yaml", "properties", "env", "dotenv")),
        *("prefix=same/a/", "prefix=same/a/&format=yaml&stored", "prefix=same/bad/&format=json"),
        *("format=json", "prefix=%zz", "prefix=a&format=xml", "prefix=a&format=json&typo"),
        *("prefix=a&format=json&wait=601", "prefix=a&format=json&wait=1&wait=2", "prefix=a&watch"),
        *("prefix=a&format=json&watch&wait=1", "prefix=a&format=json&watch=maybe"),
        *(
            "prefix=a&format=json&watch&stored",
            "prefix=a&format=json&required",
            "prefix=a&required",
        ),
    ]
    for query in queries:
        ours, theirs = fresh(api, f"config?{query}"), member.get(f"config?{query}")
        assert (ours.status, ours.body) == (theirs.status, theirs.body), query
        for name in COMPARED_HEADERS:
            assert ours.headers.get_all(name) == theirs.headers.get_all(name), (query, name)
    path = f"config?{queries[0]}"
    document, head = fresh(api, path), finish(api.start("HEAD", path))
    assert (head.status, head.headers["Content-Length"]) == (200, str(len(document.body)))
    assert fresh(api, path, {"If-None-Match": document.headers["ETag"]}).status == 304
    assert api.get(f"{path}-prod").status == member.get(f"{path}-prod").status == 404
    ours, theirs = (finish(each.start("HEAD", f"{path}&watch=1")) for each in (api, member))
    assert ours.headers["X-Kvstore-Warning"] == theirs.headers["X-Kvstore-Warning"]
    assert "'watch' had no effect" in ours.headers["X-Kvstore-Warning"]
    assert api.put(path, b"{}").status == 405
    assert api.get(path, {"Origin": "https://other.example"}).status == 403
    assert api.get(path, bearer("größer")).status == 400


def test_poll_gets_a_first_document_that_is_written_between_its_slices(
    api: ConsulApi, db: Client, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(endpoints, "SLICE_SECONDS", 0.05)
    fetch = keeper.CopyKeeper.fetch

    async def fetch_and_write(*arguments: Any) -> Any:
        reply = await fetch(*arguments)
        if reply.status == 409:
            db.put("later/a", "1")
        return reply

    monkeypatch.setattr(keeper.CopyKeeper, "fetch", fetch_and_write)
    assert fresh(api, "config?prefix=later/&format=json&wait=30s").json() == {"a": "1"}


def test_poll_outlasts_its_slices(api: ConsulApi, db: Client, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(endpoints, "SLICE_SECONDS", 0.05)
    db.put("poll/a", "1")
    path = "config?prefix=poll/&format=json"
    first = fresh(api, path)
    known = {"If-None-Match": first.headers["ETag"]}
    by_tag = api.start("GET", f"{path}&wait=60s", headers=known)
    by_revision = api.start("GET", f"{path}&wait=60&revision={first.headers['X-Kvstore-Revision']}")
    assert fresh(api, f"{path}&wait=500ms", known).status == 304
    db.put("poll/a", "2")
    assert finish(by_tag).json() == finish(by_revision).json() == {"a": "2"}


def test_stream_is_relayed_and_not_kept(api: ConsulApi, db: Client, tmp_path: Path):
    db.put("stream/a", "1")
    with closing(api.start("GET", "config?prefix=stream/&format=json&watch")) as connection:
        response = connection.getresponse()
        assert response.headers["Content-Type"] == "text/event-stream"
        events = (json.loads(line[5:]) for line in response if line.startswith(b"data:"))
        assert next(events)["document"] == {"a": "1"}
        db.put("stream/a", "2")
        assert next(events)["document"] == {"a": "2"}
    assert fresh(api, "config?prefix=stream/&format=json&stored").status == 200
    assert list((tmp_path / "host1/copies").iterdir()) == []


def test_only_reporting_readers_get_candidates_which_are_not_kept(
    new_cluster: ClusterMaker, tmp_path: Path
):
    cluster = new_cluster(size=1)
    member, query = api_of(cluster.members[0]), "prefix=shop/&session=s"
    as_instance = f"config?{query}&instance=one&format=json"
    assert member.put("kv/shop/a", b"committed").status in (200, 201)
    with agent_thread(tmp_path, cluster.urls) as api:
        revision = int(fresh(api, as_instance).headers["X-Kvstore-Revision"])
        assert api.put(f"instances/one?{query}&ttl=60s", {"revision": revision}).status == 200
        rollout = {"changes": [{"key": "shop/a", "value": "candidate"}]}
        finish(member.start("POST", "rollouts/shop/", rollout)).json()
        wait_for("a canary", lambda: fresh(api, as_instance).json() == {"a": "candidate"}, SECONDS)
        raw = f"config?{query}&instance=one"
        assert b"candidate" in fresh(api, raw).body
        cluster.members[0].kill()
        assert json.loads(stale_body(api.get(as_instance))) == {"a": "committed"}
        assert json.loads(stale_body(api.get(SHOP))) == {"a": "committed"}
        assert api.get(raw).status == 503
        assert api.put(f"instances/one?{query}", {"revision": revision}).status == 503


def test_failover_and_outage_without_authentication(cluster: Cluster, tmp_path: Path):
    leader, (second, third) = cluster.leader(), cluster.followers()
    agent = Agent(tmp_path, [each.client_url for each in (second, leader, third)])
    api = agent.api
    try:
        agent.start()
        assert api_of(leader).put("kv/shop/a", b"1").status in (200, 201)
        first = fresh(api, SHOP)
        known = {"If-None-Match": first.headers["ETag"]}

        second.pause()
        assert fresh(api, f"{SHOP}&wait=1s", known).status == 304
        second.resume()
        cluster.wait_caught_up(second)
        leader.kill()
        wait_for("a write", lambda: api_of(third).put("kv/shop/a", b"2").status == 200, SECONDS)
        latest = fresh(api, f"{SHOP}&wait=30s", known)
        assert latest.json() == {"a": "2"}

        second.kill()
        assert stale_body(api.get(SHOP)) == latest.body
        third.pause()
        assert stale_body(api.get(SHOP)) == latest.body
        third.kill()
        agent.kill()
        agent.start()
        copy = api.get(SHOP)
        assert (stale_body(copy), copy.headers["ETag"]) == (latest.body, latest.headers["ETag"])
        assert finish(api.start("HEAD", SHOP)).status == 200
        assert api.get(f"{SHOP}-prod").status == 404
        for suffix in ("&wait=30s", "&revision=1", "&stored", "&watch", "&prefix=other/", "&typo"):
            assert api.get(SHOP + suffix).status == 503, suffix
        assert api.get(SHOP, known).status == 503
        assert b"has no copy" in api.get(SHOP, bearer("another")).body
        stream = api.get(f"{SHOP}&watch", {"Accept": "text/event-stream"})
        assert (stream.status, stream.body[:11]) == (200, b"event: end\n")
        assert "no member serves configuration" in agent.log()

        cluster.start()
        assert fresh(api, SHOP).body == latest.body
        poll = api.start("GET", f"{SHOP}&wait=600", headers={"If-None-Match": copy.headers["ETag"]})
        fresh(api, SHOP)
        assert agent.stop() == 0
        assert finish(poll).status == 503
        assert "Traceback" not in agent.log(1000)
    finally:
        agent.discard()


@pytest.mark.usefixtures("quick_failures")
def test_copy_goes_only_to_the_accepted_token_that_read_it(
    new_cluster: ClusterMaker, tmp_path: Path
):
    cluster = new_cluster(flags=["--bcrypt-cost=4"])
    with agent_thread(tmp_path, cluster.urls) as api, cluster.client(SECONDS) as db:
        db.put("shop/password", "hunter2")
        body = fresh(api, SHOP).body
        add_users(db)
        with Client(cluster.urls, user="root", password="root-secret") as root:
            names = ("kept", "revoked", "revoked-consul", "denied", "denied-consul", "unused")
            tokens = {name: token_for(root, name, read="shop/") for name in names}
            for name in names[:-1]:
                assert fresh(api, SHOP, basic("", tokens[name])).body == body
            assert fresh(api, SHOP, basic("root", "root-secret")).body == body
            root.token_revoke("revoked")
            root.token_revoke("revoked-consul")
            root.role_revoke_permission("denied", "shop/", b"shop0")
            root.role_revoke_permission("denied-consul", "shop/", b"shop0")
        anonymous = fresh(api, SHOP)
        assert (anonymous.status, b"no token" in anonymous.body) == (401, True)
        assert b'"kind":"unauthenticated"' in anonymous.body
        assert 'Basic realm="kvstore"' in anonymous.headers.get_all("WWW-Authenticate", [])
        assert fresh(api, SHOP, bearer(tokens["revoked"])).status == 401
        assert api.get("kv/shop/password", bearer(tokens["revoked-consul"])).status == 403
        assert fresh(api, SHOP, bearer(tokens["denied"])).status == 403
        assert api.get("kv/shop/password", bearer(tokens["denied-consul"])).status == 403
        assert api.get("kv/other", bearer(tokens["kept"])).status == 403
        for member in cluster.members:
            member.kill()
    (file,) = (tmp_path / "host1/copies").iterdir()
    assert not any(each.encode() in file.read_bytes() for each in ("hunter2", tokens["kept"]))

    with agent_thread(tmp_path, cluster.urls) as api:
        for headers in (bearer(tokens["kept"]), basic("", tokens["kept"])):
            assert stale_body(api.get(SHOP, headers)) == body
        for headers in ({}, basic("root", "root-secret"), *(bearer(tokens[n]) for n in names[1:])):
            assert api.get(SHOP, headers).status == 503
        # A member that restarts without a quorum must not be taken to reject the token.
        cluster.members[0].start()

        def is_listening() -> bool:
            assert stale_body(api.get(SHOP, bearer(tokens["kept"]))) == body
            with suppress(OSError):
                return bool(api_of(cluster.members[0]).get("status"))
            return False

        wait_for("the member listens", is_listening, SECONDS)
        assert stale_body(api.get(SHOP, bearer(tokens["kept"]))) == body


def test_copy_is_refreshed_and_replaces_an_unreadable_document(
    db: Client,
    shared_cluster: Cluster,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
):
    monkeypatch.setattr(keeper, "REFRESH_SECONDS", 0.1)
    path = "config?prefix=good/base/&prefix=good/prod/&format=json"
    db.put("good/base/host", "localhost")
    db.put("good/prod/host", "first")
    with agent_thread(tmp_path, shared_cluster.urls) as api:

        def failing_readers() -> list[Problem]:
            return [it for it in diagnose(db, cluster=False).problems if "good/prod/" in it.advice]

        def has_unreadable(number: int) -> bool:
            health = json.loads(read_url(f"http://127.0.0.1:{api.port}/health"))
            return bool(health["unreadable_documents"] == number)

        assert fresh(api, path).json() == {"host": "first"}
        (file,) = (tmp_path / "host1/copies").iterdir()
        size = file.stat().st_size
        db.put("good/prod/host", "the second, and a longer one")
        wait_for("the copy is refreshed", lambda: file.stat().st_size > size + 20, SECONDS)
        db.delete("good/prod/host")
        wait_for("the agent notices", lambda: has_unreadable(1), SECONDS)
        copy = api.get(path)
        assert json.loads(stale_body(copy)) == {"host": "the second, and a longer one"}
        assert "no keys under good/prod/" in copy.headers["X-Kvstore-Stale-Reason"]
        assert caplog.text.count("good/base/ + good/prod/ as json is unreadable") == 1
        (finding,) = failing_readers()
        assert "good/base/ + good/prod/ as json" in finding.advice
        metrics = read_url(f"http://127.0.0.1:{api.port}/metrics")
        assert b"\nkvstore_agent_unreadable_documents 1.0\n" in metrics
        assert b"\nkvstore_agent_rejected_files 0.0\n" in metrics
        assert b'\nkvstore_agent_copies{refreshed="true"} 1.0\n' in metrics
        assert fresh(api, f"{path}&optional=good/prod/").json() == {"host": "localhost"}
        assert fresh(api, path, {"If-None-Match": copy.headers["ETag"]}).status == 409
        db.put("good/prod/host", "third")
        wait_for("the agent notices", lambda: has_unreadable(0), SECONDS)
        assert failing_readers() == []


@pytest.mark.usefixtures("quick_failures")
def test_default_token_keeps_its_copy_through_rotations_and_an_empty_cluster(
    new_cluster: ClusterMaker, tmp_path: Path, caplog: pytest.LogCaptureFixture
):
    cluster = new_cluster(size=1, flags=["--bcrypt-cost=4"])
    (member,), file = cluster.members, tmp_path / "token"
    with cluster.client(SECONDS) as db:
        db.put("shop/a", "1")
        add_users(db)
    with Client(cluster.urls, SECONDS, user="root", password="root-secret") as root:
        first, second, third = (token_for(root, name, read="shop/") for name in "abc")
        file.write_text(f"{first}\n")
        with agent_thread(tmp_path, cluster.urls, token_file=file) as api:
            body = fresh(api, SHOP).body
            assert api.get("kv/shop/a?raw").body == b"1"
            assert fresh(api, SHOP, bearer("wrong")).status == 401
            # The old token ends before the file has the new one.
            root.token_revoke("a")
            assert fresh(api, SHOP).status == 401
            assert "deleting the copy of shop/ as json" in caplog.text
            file.write_text(second)
            assert api.get("kv/shop/a?raw").body == b"1"
            wait_for("a copy", lambda: list((tmp_path / "host1/copies").glob("*-0")), SECONDS)
    member.kill()
    file.write_text(third)
    with agent_thread(tmp_path, cluster.urls, token_file=file) as api:
        assert stale_body(api.get(SHOP)) == body
        file.unlink()
        shutil.rmtree(member.data_dir)
        cluster.start()
        with cluster.client(SECONDS) as db:
            add_users(db)
        assert api.get("kv/shop/a").status == 403
        for path in (SHOP, f"{SHOP}&token={third}"):
            assert stale_body(api.get(path)) == body
        wait_for("a warning", lambda: "or has lost data since" in caplog.text, SECONDS)
        assert "the previous token stays in use" in caplog.text


def test_deleted_layer_is_marked_or_the_warning_gives_the_command(
    api: ConsulApi, db: Client, shared_cluster: Cluster
):
    path = "config?prefix=last/base/&prefix=last/my%20prod/&format=json"
    db.put("last/base/host", "shared")
    db.put("last/my prod/host", "own")
    schema = {"type": "object", "properties": {"host": {}}, "additionalProperties": False}
    db.policy_set(Policy(b"last/my prod/", schema=json.dumps(schema)))
    fresh(api, path)
    option = f"--endpoints={shared_cluster.urls[0]}"
    kvstore(option, "service", "add", "last", "--prefix=last/base/", "--prefix=last/my prod/")
    notice = kvstore(option, "del", "--prefix", "last/my prod/").stderr.decode()
    assert "marks it as empty" in notice
    assert fresh(api, path).json() == {"host": "shared"}

    # Deleting the first layer retires a service, so the warning gives the command that marks it.
    warning = kvstore(option, "del", "--prefix", "last/base/").stderr.decode()
    assert "agents keep serving their old copy" in warning
    assert json.loads(stale_body(api.get(path))) == {"host": "shared"}
    result = kvstore(option, *shlex.split(warning.rpartition(": kvstore ")[2]))
    assert (result.returncode, result.stderr) == (0, b"")
    assert fresh(api, path).json() == {}


def test_setting_turns_copies_off_and_deletes_them(
    db: Client, shared_cluster: Cluster, tmp_path: Path
):
    db.put("off/a", "1")
    path = "config?prefix=off/&format=json"
    with agent_thread(tmp_path, shared_cluster.urls) as api:
        fresh(api, path)
    assert len(list((tmp_path / "host1/copies").iterdir())) == 1
    agent = Agent(tmp_path, shared_cluster.urls, options=["--no-config-copies"])
    try:
        agent.start()
        assert fresh(agent.api, path).json() == {"a": "1"}
        assert list((tmp_path / "host1/copies").iterdir()) == []
    finally:
        agent.discard()


def test_unwritable_directory_is_logged_and_reads_continue(
    api: ConsulApi, tmp_path: Path, caplog: pytest.LogCaptureFixture
):
    (tmp_path / "host1/copies").rmdir()
    for _ in range(2):
        path = "config?prefix=unwritable/&optional=unwritable/&format=json"
        assert fresh(api, path).json() == {}
    assert caplog.text.count("cannot update the copies") == 1


def test_oversized_response_is_an_error(api: ConsulApi, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(members, "RESPONSE_BYTES_MAX", 2)
    reply = api.get("config?prefix=oversized/&format=json")
    assert (reply.status, b"exceeds 2 bytes" in reply.body) == (503, True)


def test_agent_restarts_without_a_route_to_the_cluster(shared_cluster: Cluster, tmp_path: Path):
    agent = Agent(tmp_path, shared_cluster.urls, options=["--advertise=127.0.0.7"])
    no_route = (
        "import runpy, kvstore.tools.programs.registration as registration\n"
        "registration.local_host = lambda *_: None\n"
        "runpy.run_module('kvstore', run_name='__main__')"
    )
    options = f"--listen=127.0.0.1:{agent.port}", f"--data-dir={agent.data_dir}"
    command = [sys.executable, "-c", no_route, "agent", f"--endpoints={shared_cluster.urls[0]}"]
    restarted = Program("agent", [*command, *options], tmp_path / "restarted.log")
    try:
        agent.start()
        agent.kill()
        restarted.start()
        restarted.wait_output("is listening on", SECONDS)
        assert "advertising 127.0.0.7 as before" in restarted.log()
    finally:
        agent.discard()
        restarted.discard()


@pytest.mark.parametrize("has_default", [False, True])
def test_agent_suggests_a_default_token_only_if_it_has_none(
    shared_cluster: Cluster, tmp_path: Path, has_default: bool
):
    token = tmp_path / "token"
    token.write_text("token")
    options = [f"--token-file={token}"]
    if has_default:
        options.append(f"--default-token-file={token}")
    agent = Agent(tmp_path, shared_cluster.urls, options=options)
    try:
        agent.start()
        assert ("not used for callers" in agent.log()) != has_default
    finally:
        agent.discard()
