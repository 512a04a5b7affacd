"""``kvstore recover``, run offline on members' data directories."""

from collections.abc import Callable
from pathlib import Path

import pytest

from kvstore.cli.backup.plan import plan_members
from kvstore.cli.backup.point_in_time import BackupReader
from kvstore.cli.backup.restore import member_config
from kvstore.client import UnreachableError
from kvstore.errors import Code, ErrorKind
from kvstore.member.backup.file import new_machine
from kvstore.member.backup.outline import Outline
from kvstore.types import Member, StatusResponse
from tests.support.backups import SAVED
from wal.disk import OsDisk
from wal.lock import OsLock

MEMBERS = "n1=http://a:2380,n2=http://b:2380,n3=http://c:2380"
Run = Callable[..., tuple[int, bytes, str]]
SurvivorFactory = Callable[[str], Path]


@pytest.fixture
def survivor_dir(run, tmp_path: Path) -> SurvivorFactory:
    """Return a factory for the data directory of one member of a three-member cluster."""
    (tmp_path / "backup").write_bytes(SAVED)

    def make(name: str) -> Path:
        directory = tmp_path / name
        flags = (f"--data-dir={directory}", f"--name={name}", f"--initial-cluster={MEMBERS}")
        assert (
            run("snapshot", "restore", str(tmp_path / "backup"), *flags, "--bump-revision=0")[0]
            == 0
        )
        return directory

    return make


def test_possible_loss_is_explained_and_nothing_changes_unconfirmed(
    run, survivor_dir: SurvivorFactory
):
    directory = survivor_dir("n1")
    code, out, err = run("recover", str(directory))
    assert (code, out) == (2, b"")
    assert "(n1), its log ends at term 1, index " in err
    assert "revision 3, 2 keys." in err
    assert "Writes that were acknowledged without this member are lost" in err
    assert "pass --yes to continue" in err
    assert [path.name for path in directory.iterdir()] == ["member"]


def test_dry_run_mentions_the_archive(run, survivor_dir: SurvivorFactory):
    directory = survivor_dir("n1")
    code, out, err = run("recover", str(directory), "--dry-run")
    expected = f"would create the new member n1 in {directory}, and archive its current data"
    assert (code, out.decode()) == (0, f"{expected}\n")
    assert "Writes that were acknowledged without this member are lost" in err
    assert [path.name for path in directory.iterdir()] == ["member"]


def test_survivor_becomes_a_single_member_cluster_in_place(run, survivor_dir: SurvivorFactory):
    directory = survivor_dir("n2")
    code, out, err = run("recover", str(directory), "--yes")
    assert code == 0, err
    assert f"Restored {directory}, revision 1000000003 with 2 keys" in out.decode()
    assert f"--name=n2 --data-dir={directory} --initial-cluster=n2=http://b:2380 " in err
    assert sorted(path.name for path in directory.iterdir()) == ["before-restore-1", "member"]


def test_new_members_share_a_cluster_and_the_survivor_is_untouched(
    run, survivor_dir: SurvivorFactory, tmp_path: Path
):
    directory = survivor_dir("n1")
    files = set()
    for name in ("n1", "n2", "n3"):
        made = tmp_path / "new" / name
        flags = (f"--data-dir={made}", f"--name={name}", f"--initial-cluster={MEMBERS}")
        code, _, err = run("recover", str(directory), "--yes", "--bump-revision=0", *flags)
        assert code == 0, err
        (file,) = (made / "member" / "snap").iterdir()
        files.add((file.name, file.read_bytes()))
    assert len(files) == 1
    assert [path.name for path in directory.iterdir()] == ["member"]


def test_majority_needs_no_new_cluster(run, survivor_dir: SurvivorFactory):
    _, _, err = run("recover", str(survivor_dir("n1")), str(survivor_dir("n2")))
    assert "so no write is lost. You do not need a new cluster" in err


def test_running_member_and_foreign_directory_are_skipped(
    run, survivor_dir: SurvivorFactory, tmp_path: Path
):
    directory = survivor_dir("n1")
    lock = OsLock(str(directory / "member" / "wal"))
    code, _, err = run("recover", str(directory), str(tmp_path), "--yes")
    lock.release()
    assert code == 1
    assert f"skipping {directory}: {directory}/member/wal: in use by process" in err
    assert f"skipping {tmp_path}: {tmp_path} contains no log" in err
    assert "Restore a backup only if no other data directory is left" in err


def test_without_a_directory_running_members_are_queried(run, fake):
    endpoints = "--endpoints=a:1,b:1,c:1"
    unreachable = UnreachableError(Code.UNAVAILABLE, "refused")
    fake.responses["status"] = [
        StatusResponse(raftIndex=7),
        StatusResponse(raftIndex=9),
        unreachable,
    ]
    code, out, err = run("recover", endpoints)
    assert (code, out) == (0, b"http://b:1 appears to be the most up to date\n")
    assert "http://a:1: no leader, index 7 is committed" in err
    assert "http://c:1: refused" in err
    fake.responses["status"] = StatusResponse(leader=1)
    code, _, err = run("recover", endpoints)
    assert code == 1
    assert "the cluster has a quorum: replace the lost members" in err
    fake.responses["status"] = unreachable
    assert "no member responds: pass the --data-dir" in run("recover", endpoints)[2]


def test_member_that_requires_a_login_is_not_taken_for_lost(run, fake):
    fake.responses["status"] = ErrorKind.USER_EMPTY.error()
    code, _, err = run("recover")
    assert code == 1
    assert "KVSTORE_USER" in err
    assert "--data-dir" not in err


def from_backup(directory: Path) -> list[str]:
    flags = [f"--data-dir={directory}", "--name=n1", f"--initial-cluster={MEMBERS}"]
    return ["recover", f"--from-backup={directory.with_name('backup')}", *flags]


def restored_revision(output: bytes) -> int:
    return int(output.split(b", revision ")[1].split()[0])


def test_each_restore_has_a_higher_revision_and_deletes_nothing(run, survivor_dir: SurvivorFactory):
    directory = survivor_dir("n1")
    restore, recover = from_backup(directory), ["recover", str(directory)]
    undo = ["recover", f"{directory}/before-restore-1", "--keep-members", f"--data-dir={directory}"]
    on_new_disk = from_backup(directory.with_name("new"))
    revisions, err = [], ""
    for command in (restore, restore, recover, on_new_disk, undo):
        code, out, err = run(*command, "--yes")
        assert (code, "warning" in err) == (0, False), err
        revisions.append(restored_revision(out))
    assert revisions == sorted(set(revisions))
    assert "on n2, n3, run: kvstore recover --join=http://a:2380 " in err
    assert len(list(directory.glob("before-restore-?/member/snap/*"))) == 4


def test_revision_exceeds_old_data_that_is_ahead_of_the_clock(run, survivor_dir: SurvivorFactory):
    command = from_backup(survivor_dir("n1"))
    assert restored_revision(run(*command, "--yes", f"--bump-revision={10**15}")[1]) == 10**15 + 3
    _, out, err = run(*command, "--yes")
    assert restored_revision(out) == 10**15 + 10**9 + 3
    assert "is ahead of this machine's clock" in err


def test_rejected_restore_changes_nothing(run, survivor_dir: SurvivorFactory, tmp_path: Path):
    directory = survivor_dir("n1")
    restore = from_backup(directory)
    for command in (restore, ["recover", "--join=http://b:2380", f"--data-dir={directory}"]):
        assert run(*command, "--dry-run")[1].startswith(b"would archive any data in ")
        assert "pass --yes" in run(*command)[2]
        lock = OsLock(str(directory / "member" / "wal"))
        assert "a member that this command cannot stop" in run(*command, "--yes")[2]
        lock.release()
    (tmp_path / "backup").write_bytes(SAVED[:-1])
    assert "a corrupt backup cannot be used" in run(*restore, "--yes")[2]
    assert [path.name for path in directory.iterdir()] == ["member"]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("dir --from-backup=file", "only one of"),
        ("--from-backup=file --data-dir=dir", "needs the member's --config-file"),
        ("--join=http://a:2380", "needs the member's --data-dir"),
        ("--join=n1 --data-dir=dir", "--join: "),
        ("--join=http://a:2380 --bump-revision=0", "do not apply to --join"),
        ("dir --revision=3", "need --from-backup"),
        ("--keep-members", "needs DIR"),
    ],
)
def test_incomplete_or_conflicting_options_are_rejected(run, arguments: str, message: str):
    code, _, err = run("recover", *arguments.split())
    assert code == 2
    assert message in err


def test_archive_is_recovered_only_with_a_warning(run, survivor_dir: SurvivorFactory):
    directory = survivor_dir("n1")
    run("recover", "--join=http://b:2380", f"--data-dir={directory}", "--yes")
    err = run("recover", str(directory), "--dry-run")[2]
    assert f"has no current log; using {directory}/before-restore-1/member" in err


@pytest.mark.parametrize("mode", ["--yes", "--dry-run"])
@pytest.mark.parametrize(
    ("option", "message"),
    [("--revision=2", "use an earlier backup"), ("--log=mistyped", "contains no log")],
)
def test_impossible_point_in_time_is_rejected_before_the_member_stops(
    run, survivor_dir: SurvivorFactory, mode: str, option: str, message: str
):
    directory = survivor_dir("n1")
    lock = OsLock(str(directory / "member" / "wal"))
    code, _, err = run(*from_backup(directory), option, mode)
    lock.release()
    assert code == 2
    assert message in err


def test_failed_replay_reports_the_state_of_the_member(
    run, survivor_dir: SurvivorFactory, monkeypatch
):
    # The log can change between the check and the replay.
    monkeypatch.setattr(BackupReader, "check", lambda *_: None)
    directory = survivor_dir("n1")
    code, _, err = run(*from_backup(directory), f"--log={survivor_dir('n2')}", "--yes")
    assert code == 2
    assert "n1 is stopped, and its data is unchanged" in err


@pytest.mark.parametrize("mode", ["--yes", "--dry-run"])
def test_predictable_failure_stops_no_member(
    run: Run, survivor_dir: SurvivorFactory, monkeypatch: pytest.MonkeyPatch, mode: str
) -> None:
    for module in ("seed", "recover"):
        monkeypatch.setattr(f"kvstore.cli.backup.{module}.stop_member", pytest.fail)
    directory, other = survivor_dir("n1"), survivor_dir("n2")
    restore = from_backup(directory)
    survive = ["recover", str(other), "--keep-members", f"--data-dir={directory}"]
    join = ["recover", "--join=http://b:2380", f"--data-dir={directory}"]

    def error_of(*arguments: str) -> str:
        code, _, err = run(*arguments, mode)
        assert code
        return err

    assert "different clusters" in error_of(*restore, f"--log={directory}")
    lock = OsLock(str(other / "member" / "wal"))
    assert "in use by process" in error_of(*restore, f"--log={other}")
    lock.release()
    with monkeypatch.context() as patch:
        patch.setattr(OsDisk, "free_bytes", lambda *_: 1000)
        for command in (restore, survive):
            assert "cannot bump" in error_of(*command, f"--bump-revision={2**62}")
            assert "free some space" in error_of(*command)
    monkeypatch.setattr("os.access", lambda *_: False)
    for command in (restore, survive, join):
        assert f"cannot write to {directory}" in error_of(*command)


def test_dry_run_works_beside_a_member_that_it_cannot_stop(
    run: Run, survivor_dir: SurvivorFactory
) -> None:
    directory = survivor_dir("n1")
    lock = OsLock(str(directory / "member" / "wal"))
    survive = ["recover", str(directory), "--keep-members"]
    for command in (from_backup(directory), survive):
        code, _, err = run(*command, "--dry-run")
        assert code == 0, err
        assert f"Stop the member in {directory} first" in err
    for path in directory.glob("member/snap/*"):
        path.write_bytes(b"corrupt")
    assert run(*survive, "--dry-run")[0] == 1
    lock.release()


def test_directory_without_data_is_pointed_out(run, survivor_dir: SurvivorFactory):
    used = survivor_dir("n1")
    for directory in (used, used.with_name("mistyped")):
        join = ["recover", "--join=http://b:2380", f"--data-dir={directory}"]
        for command in (from_backup(directory), join):
            assert ("check --data-dir" in run(*command, "--dry-run")[2]) == (directory != used)


def test_recovering_an_archive_does_not_lower_the_revision(
    run, survivor_dir: SurvivorFactory, tmp_path: Path
):
    directory = survivor_dir("n1")
    restored = restored_revision(run(*from_backup(directory), "--yes")[1])
    undo = ("recover", f"{directory}/before-restore-1/", "--yes")
    assert restored_revision(run(*undo, f"--data-dir={tmp_path}/alone")[1]) > restored
    one_of_three = (*undo, f"--data-dir={tmp_path}/one-of-three", f"--initial-cluster={MEMBERS}")
    code, _, err = run(*one_of_three)
    assert code == 1
    assert "the revision could go back" in err
    assert not (tmp_path / "one-of-three").exists()
    assert restored_revision(run(*one_of_three, f"--bump-revision={restored}")[1]) > restored


def test_undo_from_one_archive_points_to_the_others(run, survivor_dir: SurvivorFactory):
    directory = survivor_dir("n1")
    run(*from_backup(directory), "--yes")
    undo = (f"{directory}/before-restore-1", "--keep-members", f"--data-dir={directory}")
    assert "archive may have later writes" in run("recover", *undo, "--dry-run")[2]


def test_undo_does_not_advise_reversing_the_old_clusters_token_changes(
    run, survivor_dir: SurvivorFactory, monkeypatch
):
    monkeypatch.setattr(Outline, "tokens_rejected_by", lambda *_: ["shop"])
    directory = survivor_dir("n1")
    assert (
        run(*from_backup(directory), "--yes", "--restore-access")[2].count("rotate them again") == 2
    )
    undo = (f"{directory}/before-restore-1", "--keep-members", f"--data-dir={directory}")
    err = run("recover", *undo, "--dry-run", "--restore-access")[2]
    assert "will stop working: shop. Create or rotate only those" in err
    assert "will work again: shop. Revoke or rotate only those" in err


def test_unreadable_local_data_does_not_prevent_a_restore(run, survivor_dir: SurvivorFactory):
    directory = survivor_dir("n1")
    for path in directory.glob("member/snap/*"):
        path.write_bytes(b"corrupt")
    code, _, err = run(*from_backup(directory), "--yes")
    assert code == 0
    assert "cannot read the current members and credentials" in err
    assert "no newer data to compare with" in err


@pytest.mark.parametrize(
    ("index", "revision", "is_explicit", "expected"),
    [
        (60, 1, False, "local"),
        (9, 10**9, False, "local"),
        (9, 1, False, "saved"),
        (60, 1, True, "n2"),
    ],
    ids=["replaced since", "restored since", "stale or empty directory", "--initial-cluster"],
)
def test_members_come_from_the_newer_state(capsys, index, revision, is_explicit, expected):
    def outline(name: str, index: int, revision: int) -> Outline:
        members = Member(1, "n1", ("http://a:2380",)), Member(2, name, (f"http://{name}:2380",))
        machine = new_machine(members)
        machine.applied_index = index
        if revision > 1:
            machine.store.skip_revisions(revision - 1)
        return Outline(machine)

    config = member_config({"name": "n1", "initial_cluster": "n1=http://a:2380,n2=http://b:2380"})
    source, local = outline("saved", 50, 40), outline("local", index, revision)
    planned = plan_members(config, source, local, is_explicit=is_explicit)
    assert set(planned.initial_cluster) == {"n1", expected}
    assert ("The members have changed" in capsys.readouterr().err) != is_explicit
