"""``kvstore recover`` returns a backup's data, but not the access that was revoked since."""

import shutil
from pathlib import Path

import pytest

from kvstore import types as t
from kvstore.cli.backup import seed
from kvstore.cli.backup.restore import no_loop
from kvstore.member.backup.file import new_machine, read_backup
from kvstore.store.apply import StateMachine
from kvstore.store.apply.new_cluster import enable_initial_auth
from kvstore.store.apply.snapshot_format import FORMAT
from kvstore.store.auth.passwords import hash_password
from kvstore.store.commands import ServiceToken
from kvstore.tools.teams import team_permissions, team_policies
from kvstore.util.time_slicing import CountedBudget, finish
from kvstore.version import CLUSTER_VERSION
from raft.types import Configuration, Index, NodeId, SnapshotMeta, Term
from wal.disk import OsDisk
from wal.encryption import NO_KEYS
from wal.snapshot_file import SnapshotWriter

MEMBER = ("--name=n1", "--initial-cluster=n1=http://a:2380")
KEPT = "tokens and issuers stay as they are"


def password(text: str) -> str:
    return hash_password(text, text.encode().ljust(16), 4)


def cluster(root_password: str = "first", member_id: int = 1) -> StateMachine:
    """Return a state with a user, a token, two consumers and a key."""
    machine = new_machine([t.Member(member_id, "n1", ("http://a:2380",))])
    machine.state_format, machine.cluster_version = FORMAT, CLUSTER_VERSION
    machine.applied_index = machine.applied_term = 1
    enable_initial_auth(machine, password(root_password))
    machine.auth.apply(t.AuthUserAddRequest("left", hashedPassword=password(f"{root_password}2")))
    machine.auth.apply(ServiceToken("ci", root_password.encode().ljust(32), ["root"], 0, 0))
    for key in (b"gateway/consumers/kept", b"gateway/consumers/gone", b"data"):
        machine.store.put(key, b"1", 0)
        machine.store.publish()
    return machine


def revoke(machine: StateMachine) -> StateMachine:
    machine.auth.apply(t.AuthUserDeleteRequest("left"))
    machine.auth.apply(t.TokenRevokeRequest("ci"))
    for key in (b"gateway/consumers/gone", b"data"):
        machine.store.delete(key)
        machine.store.publish()
    return machine


class Site:
    """A data directory, and a backup of ``cluster()``."""

    def __init__(self, run, directory: Path) -> None:
        self._run = run
        self._directory = directory
        self.data = directory / "data"
        self.backup = self.save(cluster(), "backup")

    def save(self, machine: StateMachine, name: str) -> Path:
        folder = self._directory / name
        folder.mkdir()
        index, term = Index(machine.applied_index), Term(machine.applied_term)
        meta = SnapshotMeta(index, term, Configuration(tuple(map(NodeId, machine.roster.members))))
        writer = SnapshotWriter(OsDisk(no_loop), str(folder), meta, NO_KEYS)
        for chunk in filter(None, machine.capture().chunks()):
            writer.append(chunk)
        writer.finish()
        return next(folder.iterdir())

    def install(self, machine: StateMachine, command: str = "recover") -> None:
        """Make the directory that of a cluster that was restored from this state."""
        shutil.rmtree(self.data, ignore_errors=True)
        file = self.save(machine, f"state-{len(list(self._directory.iterdir()))}-{id(machine)}")
        if command == "recover":
            self.recover(f"--from-backup={file}")
        else:
            flags = (*MEMBER, f"--data-dir={self.data}")
            assert self._run("snapshot", "restore", str(file), *flags)[0] == 0

    def recover(self, *flags: str) -> str:
        code, _, err = self._run("recover", *flags, *MEMBER, f"--data-dir={self.data}", "--yes")
        assert code == 0, err
        return str(err)

    def restore(self, *flags: str) -> str:
        return self.recover(f"--from-backup={self.backup}", *flags)

    def state(self) -> StateMachine:
        [snapshot] = (self.data / "member/snap").iterdir()
        return read_backup(OsDisk(no_loop), str(snapshot)).machine

    def credentials(self) -> list[str]:
        auth = self.state().auth
        return [*auth.user_names(), *auth.services.tokens]


@pytest.fixture
def site(run, tmp_path: Path) -> Site:
    return Site(run, tmp_path)


@pytest.mark.parametrize("command", ["recover", "snapshot restore"])
def test_keys_return_and_revocations_stay(site: Site, command: str) -> None:
    site.install(revoke(cluster()), command)
    plan = site.restore()
    assert KEPT in plan
    assert "consumers return, or get their earlier contents back: gone." in plan
    assert "changes the plan" not in plan
    assert site.credentials() == ["root"]
    assert site.state().store.get(b"data") is not None


@pytest.mark.parametrize("flags", [(), ("--restore-access",)])
def test_newer_team_keeps_its_masking_and_quotas_with_its_role(
    site: Site, flags: tuple[str, ...]
) -> None:
    later, budget = revoke(cluster()), CountedBudget(1_000)
    later.auth.apply(t.AuthRoleAddRequest("team-late"))
    for permission in team_permissions("late"):
        later.auth.apply(t.AuthRoleGrantPermissionRequest("team-late", permission))
    for policy in (*team_policies("late"), t.Policy(b"data", require_rollout=True)):
        finish(later.store.change_policy(policy.prefix, policy, 0, budget), budget)
    site.install(later)
    plan = site.restore(*flags)
    assert ("kvstore team add late --upgrade" in plan) == (not flags)
    assert set(site.state().policies) == set(() if flags else team_policies("late"))


def test_backups_access_is_restored_on_request(site: Site) -> None:
    site.install(revoke(cluster()))
    plan = site.restore("--restore-access")
    assert "come from the source, because you passed --restore-access" in plan
    assert "will work again: ci." in plan
    assert site.credentials() == ["left", "root", "ci"]


def test_cluster_is_recognized_across_restores_without_a_common_secret(site: Site) -> None:
    later = revoke(cluster())
    later.auth.apply(t.AuthUserChangePasswordRequest("root", hashedPassword=password("new")))
    site.install(later)
    for _ in range(2):
        assert KEPT in site.restore()
        root = site.state().auth.user("root")
        assert root is not None
        assert root.hashed_password == password("new")


def test_another_clusters_access_does_not_stay(site: Site) -> None:
    site.install(revoke(cluster("other", member_id=2)))
    assert "has no later state of that cluster" in site.restore()
    assert site.credentials() == ["left", "root", "ci"]


def test_without_data_the_plan_names_every_consumer(site: Site) -> None:
    plan = site.restore()
    assert "has no readable data" in plan
    assert "even if they were deleted or changed later: gone, kept." in plan


def test_disabled_authentication_does_not_expose_the_restored_keys(site: Site) -> None:
    later = revoke(cluster())
    later.auth.apply(t.AuthDisableRequest())
    site.install(later)
    site.restore()
    assert (site.state().auth.enabled, site.credentials()) == (True, ["root"])

    later.auth.apply(t.AuthUserDeleteRequest("root"))
    site.install(later)
    assert "has no root user" in site.restore()
    assert (site.state().auth.enabled, site.credentials()) == (True, ["left", "root", "ci"])


def test_state_format_stays_with_the_credentials(site: Site) -> None:
    older = cluster()
    older.state_format = FORMAT - 1
    site.install(cluster())
    site.recover(f"--from-backup={site.save(older, 'older')}")
    assert site.state().state_format == FORMAT


def test_revocation_between_the_plan_and_the_stop_stays(site: Site, monkeypatch) -> None:
    site.install(revoke(cluster()))
    revoked = site.data.rename(site.data.with_name("revoked"))
    site.install(cluster())

    def stop_member(_: str) -> None:
        shutil.rmtree(site.data)
        revoked.rename(site.data)

    monkeypatch.setattr(seed, "stop_member", stop_member)
    assert "The final data changes the plan" in site.restore()
    assert site.credentials() == ["root"]


@pytest.mark.parametrize("flags", [(), ("--restore-access",)])
def test_undo_revives_nothing(site: Site, flags: tuple[str, ...]) -> None:
    site.install(revoke(cluster()))
    site.restore(*flags)
    plan = site.recover(f"{site.data}/before-restore-1", "--keep-members")
    assert (KEPT in plan) == (not flags)
    assert site.credentials() == ["root"]
    assert site.state().store.get(b"data") is None
