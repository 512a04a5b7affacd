"""``kvstore init member --replace``, against a fake cluster."""

import itertools
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from kvstore.cli.init import commands
from kvstore.client.config import from_file
from kvstore.errors import ErrorKind
from kvstore.provisioning import member_folders
from kvstore.shared.http.tls.expiry import revocation_lists_in
from kvstore.tools.authority import certificates_in
from kvstore.types import Member
from tests.kvstore.cli.support import config_of, contents
from tests.support.fake_membership import FakeCluster

NEW_ID = 32


def member(number: int, **fields: bool) -> Member:
    host = f"https://10.0.0.{number}"
    return Member(number, f"n{number}", (f"{host}:2380",), (f"{host}:2379",), **fields)


class SlowCluster(FakeCluster):
    """A cluster whose new member starts only on request."""

    def member_add(self, urls, *, learner, replica):
        self.calls.append("add")
        self.members[NEW_ID] = Member(NEW_ID, "", tuple(urls), (), learner, isReplica=replica)
        return SimpleNamespace(member=self.members[NEW_ID])

    def member_promote(self, member: int) -> None:
        super().member_promote(member)
        self.members[member] = replace(self.members[member], isLearner=False)

    def start(self, name: str) -> None:
        row = self.members[NEW_ID]
        urls = (row.peerURLs[0].replace("2380", "2379"),)
        self.members[NEW_ID] = replace(row, name=name, clientURLs=urls)
        self.running.add(NEW_ID)


@pytest.fixture
def cluster(run, tmp_path, monkeypatch):
    """Return a cluster in ``tmp_path`` whose member n3 is dead."""
    cluster = SlowCluster([member(1), member(2), member(3)], {1, 2})
    monkeypatch.setattr(commands, "BCRYPT_COST", 4)
    monkeypatch.setattr(commands, "_admin_client", lambda _: nullcontext(cluster))
    monkeypatch.setattr("kvstore.tools.doctor.diagnose.survey", lambda *_, **__: cluster.survey())
    assert run("init", str(tmp_path), "n1=10.0.0.1", "n2=10.0.0.2", "n3=10.0.0.3")[0] == 0
    return cluster


def fail(*_: object, **__: object) -> None:
    raise ErrorKind.UNHEALTHY.error()


@pytest.mark.parametrize("failing", ["member_remove", "move_aside", "member_add"])
@pytest.mark.parametrize(("name", "host"), [*itertools.product(("n3", "n4"), ("10.0.0.3", "new"))])
def test_same_command_continues_after_every_step(run, cluster, tmp_path, name, host, failing):
    command = ("init", "member", str(tmp_path), f"{name}={host}", "--replace=n3", "--wait=0s")
    admin, old_key = from_file(tmp_path / "admin.yaml"), (tmp_path / "n3/peer.pem").read_bytes()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(member_folders if failing == "move_aside" else cluster, failing, fail)
        assert run(*command)[0] == 1
    code, _, error = run(*command)
    assert (code, "stays valid" in error, "the same command again" in error) == (1, True, True)
    written = contents(tmp_path)
    assert b"waiting for member 20 to start" in run(*command)[1]
    cluster.start(name)
    assert (run(*command)[0], run(*command)[0]) == (0, 0)
    assert cluster.calls == ["remove 3", "add", "promote 20"]
    assert contents(tmp_path) == written
    assert (tmp_path / ".replaced/n3/1/peer.pem").read_bytes() == old_key
    assert set(config_of(tmp_path / name).initial_cluster) == {"n1", "n2", name}
    [revoked] = revocation_lists_in((tmp_path / name / "crl.pem").read_bytes())
    old = [
        each for path in tmp_path.glob(".replaced/n3/1/[ps]*.pem") for each in certificates_in(path)
    ]
    assert {each.serial_number for each in old} <= {each.serial_number for each in revoked}
    [new] = certificates_in(tmp_path / name / "peer.pem")
    assert revoked.get_revoked_certificate_by_serial_number(new.serial_number) is None
    endpoints = admin["endpoints"].replace("10.0.0.3", host)
    assert from_file(tmp_path / "admin.yaml") == admin | {"endpoints": endpoints}
    assert b".replaced" not in run("init", "renew", str(tmp_path))[1]


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("n4=new --replace=n2", "still responds"),
        ("n2=10.0.0.2 --replace=n2", "still responds"),
        ("n4=new --replace=n9", "no member n9"),
        ("n4=new --replace=../n3", "invalid name"),
        ("n2=new --replace=n3", "already exists"),
        ("n4=10.0.0.2 --replace=n3", "already exists"),
        ("n4=10.0.0.2:2379:9 --replace=n3", "already exists"),
        ("notes=new --replace=n3", "already exists"),
        ("n4=new --replace=n3 --replica", "omit --replica"),
        ("n4=new --replace=n5", "pass --replica"),
        ("n3=new", "--replace n3"),
    ],
)
def test_rejected_replacement_changes_nothing(run, cluster, tmp_path, arguments, expected):
    cluster.members[5] = member(5, isLearner=True, isReplica=True)
    (tmp_path / "notes").mkdir()
    before = contents(tmp_path)
    code, _, error = run("init", "member", str(tmp_path), *arguments.split())
    assert (code, expected in error) == (2, True), error
    assert (cluster.calls, contents(tmp_path)) == ([], before)
    assert not (tmp_path / ".replaced").exists()


def test_folder_that_lists_former_members_is_written_again(run, cluster, tmp_path):
    """``member replace`` has already added the learner, after n2 was replaced by n5."""
    with (tmp_path / "n3/kvstore.yaml").open("a") as file:
        file.write("initial-cluster-state: existing\n")
    cluster.members = {1: member(1), 5: member(5)}
    cluster.member_add(member(3).peerURLs, learner=True, replica=False)
    run("init", "member", str(tmp_path), "n3=10.0.0.3", "--replace=n3", "--wait=0s")
    assert set(config_of(tmp_path / "n3").initial_cluster) == {"n1", "n5", "n3"}


def test_nothing_is_removed_while_another_learner_waits(run, cluster, tmp_path):
    cluster.members[5] = member(5, isLearner=True)
    assert "member promote 5" in run("init", "member", str(tmp_path), "n4=new", "--replace=3")[2]
    assert cluster.calls == []


def test_replica_is_replaced_by_id_and_not_promoted(run, cluster, tmp_path):
    cluster.members[3] = member(3, isLearner=True, isReplica=True)
    command = ("init", "member", str(tmp_path), "n4=new", "--replace=3", "--replica", "--wait=0s")
    run(*command)
    cluster.start("n4")
    assert (run(*command)[0], cluster.calls) == (0, ["remove 3", "add"])
    assert cluster.members[NEW_ID].isReplica
    assert not (tmp_path / "n3").exists()


def test_replacing_a_former_member_reports_that_nothing_is_removed(run, cluster, tmp_path):
    del cluster.members[3]
    output = run("init", "member", str(tmp_path), "n4=new", "--replace=n3", "--wait=0s")[1]
    assert b"Member n3 is already removed, so n4 joins n1, n2." in output
    assert cluster.calls == ["add"]


def test_addition_beside_a_dead_member_suggests_replacing_it(run, cluster, tmp_path):
    cluster.member_add = fail
    assert "--replace NAME" in run("init", "member", str(tmp_path), "n4=new")[2]


def test_name_of_a_former_member_can_be_added_once(run, cluster, tmp_path):
    del cluster.members[3]
    assert run("init", "member", str(tmp_path), "n3=new")[0] == 0
    assert config_of(tmp_path / "n3").initial_cluster_state == "existing"
    assert "already exists" in run("init", "member", str(tmp_path), "n3=other")[2]


@pytest.mark.parametrize("old", [" a,b", " [a, b]", "\n- a\n- b", "\n  - 'a'", " >\n  a"])
def test_new_endpoints_keep_the_rest_of_the_file(tmp_path, old):
    text = "# né\nendpoints:{}\n# comment\npassword: 0123\n"
    (path := tmp_path / "admin.yaml").write_text(text.format(old), "utf-8")
    assert member_folders.with_endpoints(path, ["c"]).decode() == text.format(' ["c"]')


def test_clients_that_list_the_old_member_are_updated(run, cluster, tmp_path):
    for name in ("web", "balanced", "invalid"):
        assert run("init", "client", str(tmp_path), name)[0] == 0
    (balanced := tmp_path / "clients/balanced/client.yaml").write_text("endpoints: lb:2379\n")
    (tmp_path / "clients/invalid/client.yaml").write_text("[")
    _, output, error = run("init", "member", str(tmp_path), "n4=new", "--replace=n3", "--wait=0s")
    web = from_file(tmp_path / "clients/web/client.yaml")
    assert web["endpoints"] == "https://10.0.0.1:2379,https://10.0.0.2:2379,https://new:2379"
    assert balanced.read_text() == "endpoints: lb:2379\n"
    assert (b"clients/web" in output, b"balanced" in output) == (True, False)
    assert "clients/invalid/client.yaml" in error


@pytest.mark.usefixtures("cluster")
@pytest.mark.parametrize("way", ["replace", "resume", "move"])
@pytest.mark.parametrize(("name", "host"), [("n3", "10.0.0.3"), ("n4", "10.0.0.3"), ("n3", "new")])
def test_new_folder_keeps_the_encryption_keys_of_its_machine(run, tmp_path, name, host, way):
    prod = target = tmp_path / "encrypted"
    assert run("init", str(prod), "n1=10.0.0.1", "n2=10.0.0.2", "n3=10.0.0.3", "--encrypt")[0] == 0
    [old] = (prod / "n3/encryption.key").read_text().split()
    if way == "resume":
        member_folders.move_aside(prod / "n3")
    if way == "move":
        target = tmp_path / "moved"
        run("init", str(target), f"--from={prod}", f"{name}={host}")
    else:
        run("init", "member", str(prod), f"{name}={host}", "--replace=n3", "--wait=0s")
    current, *former = (target / name / "encryption.key").read_text().split()
    assert current != old
    assert former == ([] if host == "new" else [old])


@pytest.mark.usefixtures("cluster")
def test_only_a_new_cluster_is_advised_to_keep_history(run, tmp_path):
    step = b"kvstore policy set config/ --keep-history 90d --quota 100MB\n"
    assert step in run("init", str(tmp_path / "new"), "n1=a")[1]
    assert step not in run("init", str(tmp_path / "moved"), f"--from={tmp_path}", "n1=a")[1]
