"""Everything that an earlier release stored opens whole.

``former_formats/make.py`` describes the archives. The expected results are what it wrote, or what
the earlier release served.
"""

import fcntl
import json
import tarfile
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from copy import deepcopy
from pathlib import Path
from typing import Any

import msgspec
import pytest

from kvstore import connect
from kvstore.cli.serve.cluster_nodes import LocalNode, plan
from kvstore.client import Client
from kvstore.errors import KvError
from kvstore.store.apply.snapshot_format import FORMAT
from kvstore.types import HashRequest, Policy, calls
from tests.compatibility.differential.comparison import differences
from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.commands import Foreground, kvstore
from tests.e2e.processes import READY_SECONDS, Member, start_all, wait_for
from tests.e2e.upgrades.former_formats import contents
from tests.e2e.upgrades.former_formats.contents import ARCHIVES, Record, keys_at, read, request

pytestmark = [pytest.mark.e2e, pytest.mark.long]

FORMATS = {
    "0.1.0-ccf8c53": 2,
    "0.1.0": 3,
    "0.2.0": 4,
    "0.3.0": 5,
    "0.4.0": 6,
    "0.5.0": 7,
    "0.8.0": 8,
    "0.13.0": 8,
    "0.14.0": 9,
    "0.15.0": 10,
}
"""Each archive's release, and its state format."""
ONE_MEMBER = sorted(path.name.removesuffix(".tar.xz") for path in ARCHIVES.glob("one_member/*.xz"))
SHOP = "/v1/config?prefix=shop/&format=json"
PENDING_ROLLOUT = "/v1/rollouts/gated/"

type Start = Callable[..., Foreground]


def since(state_format: int) -> pytest.MarkDecorator:
    """Select the archives of a state format and of later ones."""
    releases = [release for release, each in FORMATS.items() if each >= state_format]
    return pytest.mark.parametrize("release", releases)


def extract(name: str, directory: Path) -> None:
    with tarfile.open(ARCHIVES / f"{name}.tar.xz") as archive:
        archive.extractall(directory)


@pytest.fixture
def record(release: str, tmp_path: Path) -> Record:
    """Extract a release's archive into ``tmp_path``."""
    extract(release, tmp_path)
    record = msgspec.json.decode((tmp_path / "record.json").read_bytes(), type=Record)
    assert record.state_format == FORMATS[release]
    return record


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def archived_ports() -> Iterator[None]:
    """Keep other test runs on this machine away from the ports that the archives contain."""
    with Path(tempfile.gettempdir(), "kvstore-archives.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


@pytest.fixture
def start(stack: ExitStack, tmp_path: Path) -> Start:
    """Start a command in ``tmp_path``. Unless it is given ``url``, the store is down."""

    def start(*arguments: str, url: str = "") -> Foreground:
        endpoint = url or f"{HOST}:{free_ports(1)[0]}"
        environ = {"KVSTORE_ENDPOINTS": endpoint, "KVSTORE_USER": "root:secret"}
        command = Foreground(arguments, tmp_path / "log", cwd=tmp_path, environ=environ)
        stack.callback(command.discard)
        return command

    return start


def open_members(stack: ExitStack, nodes: list[LocalNode], *, is_cluster: bool) -> list[Member]:
    members = [Member(node, nodes if is_cluster else [node]) for node in nodes]
    for member in members:
        stack.callback(member.discard)
    start_all(members)
    return members


def open_alone(stack: ExitStack, *directories: Path) -> list[Member]:
    """Start the only member of each data directory, on new ports."""
    ports = iter(free_ports(2 * len(directories)))
    nodes = [
        LocalNode(
            name="default",
            client_port=next(ports),
            peer_port=next(ports),
            data_dir=directory,
            log_path=directory.with_suffix(".log"),
        )
        for directory in directories
    ]
    return open_members(stack, nodes, is_cluster=False)


def open_cluster(stack: ExitStack, directory: Path) -> list[Member]:
    return open_members(stack, plan(directory, free_ports(3), contents.PEER_PORTS), is_cluster=True)


def as_root(member: Member) -> Client:
    return Client(member.client_url, 30.0, user="root", password="secret")


def restore(directory: Path) -> Path:
    """Restore an archive's backup with the current code."""
    target = directory / "again"
    flags = f"--data-dir={target}", "--bump-revision=0"
    done = kvstore("snapshot", "restore", str(directory / "backup"), *flags)
    assert done.returncode == 0, done.stderr
    return target


def check_keys_and_users(db: Client) -> None:
    values = {b"text": "Grüße".encode(), b"bytes": b"a\0b", b"leased": b"yes", b"counter": b"3"}
    assert {key: db.get(key).kvs[0].value for key in values} == values
    assert not db.get(b"deleted").kvs
    assert db.get(b"many/", b"many0").count == 160
    [lease] = db.lease_list().leases
    assert db.lease_time_to_live(lease.ID, keys=True).keys == [b"leased"]
    assert db.user_get("reader").roles == ["r"]


def stored_part(response: dict[str, Any]) -> dict[str, Any]:
    """Omit the fields that the member computes when it responds."""
    for policy in response.get("policies", ()):
        del policy["used_bytes"]
    for token in response.get("tokens", ()):
        del token["last_used"]
        token.pop("old_last_used", None)
    omitted = ("header", "revision", "author_note")
    return {name: value for name, value in response.items() if name not in omitted}


def check_contents(member: Member, record: Record, last_revision: int) -> None:
    revisions = {each: keys for each, keys in record.revisions.items() if each <= last_revision}
    with as_root(member) as db:
        check_keys_and_users(db)
        assert keys_at(db, revisions) == revisions
    url = member.client_url
    changes = [
        f"{query} {change}"
        for query, response in record.responses.items()
        for change in differences(stored_part(deepcopy(response)), read(url, query))
    ]
    assert not changes, "\n".join(changes)
    for token in record.tokens:
        bearer = {"Authorization": f"Bearer {token}"}
        assert request(url, "/v1/kv/shop/port?raw", bearer) == (200, b"8080")
        assert request(url, "/v1/kv/counter", bearer)[0] == 403
    if record.revoked_token:
        assert request(url, SHOP, {"Authorization": f"Bearer {record.revoked_token}"})[0] == 401
    if record.state_format >= 6:
        assert read(url, SHOP) == contents.SHOP
    if record.team_token:
        bearer = {"Authorization": f"Bearer {record.team_token}"}
        keys = ("shop/port", "team/cart/port", "kept/a")
        assert [request(url, f"/v1/kv/{key}", bearer)[0] for key in keys] == [200, 404, 403]


def check_team(member: Member) -> None:
    """Check that an admin still manages its team's policy and token, and none of root's."""
    with Client(member.client_url, 30.0, user="lead", password="secret") as lead:
        assert [token.name for token in lead.token_list().tokens] == ["team.ci"]
        lead.token_revoke("team.ci")
        lead.policy_set(Policy(b"team/cart/", secret=True))
        with pytest.raises(KvError, match="permission denied"):
            lead.policy_delete(b"team/")


def check_new_write(member: Member, state_format: int) -> None:
    """Check that a write has a time and an author, and leaves the earlier versions as they are."""
    old = read(member.client_url, "/v1/kv/counter?history")["versions"]
    assert [each["time"] is not None for each in old] == [state_format >= 3] * 2
    with as_root(member) as db:
        db.put(b"counter", b"4")
    *kept, new = read(member.client_url, "/v1/kv/counter?history")["versions"]
    assert kept == old
    assert (new["value"], new["user"]) == ("4", "root")
    assert new["time"] is not None


def test_each_state_format_has_an_archive() -> None:
    assert {path.name for path in ARCHIVES.glob("*.xz")} == {f"{it}.tar.xz" for it in FORMATS}
    assert set(FORMATS.values()) == set(range(2, FORMAT + 1))


@since(2)
@pytest.mark.usefixtures("archived_ports")
def test_killed_members_agree(record: Record, stack: ExitStack, tmp_path: Path) -> None:
    members = open_cluster(stack, tmp_path)
    for member in members:
        check_contents(member, record, max(record.revisions))
    check_new_write(members[2], record.state_format)
    if record.team_token:
        check_team(members[2])
    clients = [stack.enter_context(as_root(member)) for member in members]

    def have_equal_states() -> bool:
        # The hash covers the whole state, including a hash of every result of the log.
        return len({db.call(calls.HASH, HashRequest()).hash for db in clients}) == 1

    wait_for("equal states", have_equal_states, READY_SECONDS)
    assert clients[0].alarm_list().alarms == []


@since(2)
def test_backup_restores_whole(record: Record, stack: ExitStack, tmp_path: Path) -> None:
    pending = record.responses.pop(PENDING_ROLLOUT, None)
    for member in open_alone(stack, tmp_path / "restored", restore(tmp_path)):
        if pending:
            # A restore ends the rollouts in progress.
            [rollout] = read(member.client_url, PENDING_ROLLOUT)["rollouts"]
            assert (rollout["id"], rollout["state"]) == (pending["rollouts"][0]["id"], "aborted")
        check_contents(member, record, record.backup_revision)
        check_new_write(member, record.state_format)
        if record.team_token:
            check_team(member)
    source = f"--from-backup={tmp_path / 'backup'}"
    done = kvstore("export", "many/", str(tmp_path / "many.yaml"), source)
    assert b"160 keys" in done.stdout, done.stderr


@pytest.mark.parametrize("release", ONE_MEMBER)
def test_stopped_member_keeps_its_data(release: str, stack: ExitStack, tmp_path: Path) -> None:
    extract(f"one_member/{release}", tmp_path)
    encoded = (tmp_path / "histories").read_bytes()
    histories = msgspec.json.decode(encoded, type=dict[str, dict[int, Any]])
    members = open_alone(stack, tmp_path / "member", tmp_path / "restored", restore(tmp_path))
    for member, name in zip(members, ("member", "restored", "restored"), strict=True):
        with as_root(member) as db:
            check_keys_and_users(db)
            assert keys_at(db, histories[name]) == histories[name]
        check_new_write(member, state_format=3)


@since(3)
def test_exports_apply(record: Record, shared_cluster: Cluster, tmp_path: Path) -> None:
    url = shared_cluster.urls[0]

    def apply(name: str, prefix: str) -> dict[str, str]:
        with connect(url) as db:
            db.delete_prefix(prefix)
            done = kvstore("apply", str(tmp_path / "exports" / name), "--yes", f"--endpoints={url}")
            assert done.returncode == 0, done.stderr
            return {item.key.removeprefix(prefix): item.text for item in db.items(prefix)}

    for name in ("plain.yaml", "plain", "exact"):
        assert apply(name, "plain/") == contents.PLAIN, name
    for name in ("shop.yaml", "shop") if record.state_format >= 4 else ():
        values = apply(name, "shop/")
        assert (values["port"], values["zip"], values["db/pool"]) == ("8080", "01234", "5"), name
        if record.state_format >= 6:
            assert json.loads(request(url, SHOP, {})[1]) == contents.SHOP, name


@since(3)
@pytest.mark.usefixtures("archived_ports")
def test_gateway_serves_from_its_copy(record: Record, start: Start) -> None:
    address = f"{HOST}:{free_ports(1)[0]}"
    url, options = f"http://{address}", ("--workers=1", "--shutdown-delay=0s", "--data-dir=gateway")
    with contents.backend():
        start("gateway", "run", f"--listen={address}", *options)
        wait_for(
            "the gateway", lambda: request(url, "/", {"Host": "open.test"})[0] == 401, READY_SECONDS
        )
        assert contents.gateway_responses(url, record.api_key) == contents.GATEWAY_RESPONSES


@since(5)
def test_agent_keeps_its_registrations_and_copies(record: Record, start: Start) -> None:
    address = f"{HOST}:{free_ports(1)[0]}"
    url = f"http://{address}"
    start("agent", f"--listen={address}", "--data-dir=agent", f"--advertise={HOST}")
    wait_for("the agent", lambda: request(url, "/health", {})[0], READY_SECONDS)
    status, body = request(url, "/v1/agent/services", {"X-Consul-Token": record.agent_token})
    assert status == 200, body
    service = json.loads(body)["legacy-1"]
    assert (service["Service"], service["Port"], service["Tags"]) == ("legacy", 8000, ["a"])
    if record.state_format >= 8:
        status, body = request(url, SHOP, {"Authorization": f"Bearer {record.tokens[-1]}"})
        assert (status, json.loads(body)) == (200, contents.SHOP)


@since(5)
@pytest.mark.usefixtures("record")
def test_run_starts_from_its_cache(start: Start) -> None:
    script = 'echo "started with $PORT $ZIP $DB_POOL"'
    command = start("run", "--prefix=shop/", "--cache=run/shop.cache", "--", "sh", "-c", script)
    command.wait_output("started with 8080 01234 5")


@pytest.mark.parametrize("release", ["0.13.0", "0.14.0"])
@pytest.mark.usefixtures("record", "archived_ports")
def test_run_recognizes_the_files_that_it_delivered(
    start: Start, stack: ExitStack, tmp_path: Path
) -> None:
    url = open_cluster(stack, tmp_path)[0].client_url
    options = "--prefix=files/", "--dir=run/files", "--cache=run/files.cache"
    start("run", *options, "--", "sh", "-c", "echo ready=$?", url=url).wait_output("ready=0")
    files = {path.name: path.read_text() for path in (tmp_path / "run/files").rglob("*.conf")}
    assert files == {"kept.conf": "2", "own.conf": "the user's"}
