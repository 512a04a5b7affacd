"""``kvstore snapshot status`` and ``restore``, run offline on files."""

import json
import os
from pathlib import Path

import pytest

from kvstore.cli.backup.restore import no_loop
from kvstore.member.backup.file import read_backup
from kvstore.types import AlarmAction, AlarmRequest, AlarmType
from tests.kvstore.store.apply.support import captured
from tests.support.backups import PLAIN, SAVED, SENT, rig, snapshot_file
from wal.disk import OsDisk


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "backup"
    path.write_bytes(SAVED)
    # As on a read-only archive medium.
    path.chmod(0o400)
    return path


def test_status_summarizes_a_file(run, file: Path):
    code, out, err = run("snapshot", "status", str(file), "-w", "json")
    assert (code, err) == (0, "")
    summary = json.loads(out)
    assert summary.pop("hash") > 0
    assert summary == {"revision": 3, "totalKey": 2, "totalSize": len(SAVED), "version": ""}


def test_status_as_a_line_and_as_a_table(run, file: Path):
    value = json.loads(run("snapshot", "status", str(file), "-w", "json")[1])["hash"]
    assert run("snapshot", "status", str(file)) == (
        0,
        f"{value:x}, 3, 2, {len(SAVED)} B, \n".encode(),
        "",
    )
    lines = run("snapshot", "status", str(file), "-w", "table")[1].decode().splitlines()
    shown = [" ".join(line.split()) for line in (lines[1], lines[3])]
    assert shown == [
        "| HASH | REVISION | TOTAL KEYS | TOTAL SIZE | VERSION |",
        f"| {value:x} | 3 | 2 | {len(SAVED)} B | |",
    ]


@pytest.mark.parametrize("offset", [9, len(PLAIN) // 2, len(PLAIN) - 1, len(SENT) - 1, len(SENT)])
@pytest.mark.parametrize("command", [["status"], ["restore", "--data-dir=made"]])
def test_corrupt_file_is_rejected_with_the_offset(
    run, tmp_path: Path, monkeypatch, command: list[str], offset: int
):
    monkeypatch.chdir(tmp_path)
    content = bytearray(SAVED)
    content[offset] ^= 1
    Path("backup").write_bytes(content)
    code, out, err = run("snapshot", *command, "backup")
    assert (code, out) == (1, b"")
    assert err.lower().startswith("error: backup: damaged at byte ")
    assert os.listdir() == ["backup"]


@pytest.mark.parametrize("command", ["status", "restore"])
def test_missing_file_is_named(run, tmp_path: Path, monkeypatch, command: str):
    monkeypatch.chdir(tmp_path)
    code, _, err = run("snapshot", command, "nowhere")
    assert (code, err) == (1, "Error: nowhere: No such file or directory\n")
    assert (
        f"{tmp_path} is a directory; expected a file" in run("snapshot", command, str(tmp_path))[2]
    )
    assert os.listdir() == []


def test_restore_ignores_settings_from_the_environment(
    run, file: Path, tmp_path: Path, monkeypatch
):
    monkeypatch.setenv("KVSTORE_NAME", "of-another")
    monkeypatch.setenv("ETCD_INITIAL_CLUSTER", "x=http://x:1")
    made = tmp_path / "n1"
    flags = (
        f"--data-dir={made}",
        "--name=n1",
        "--initial-cluster=n1=http://a:2380,n2=http://b:2380",
        "--initial-cluster-token=t",
    )
    code, out, err = run("snapshot", "restore", str(file), *flags)
    assert code == 0, err
    assert f"Restored {file}, revision 1000000003 with 2 keys, as member " in out.decode()
    assert f"start it with: kvstore serve --name=n1 --data-dir={made} --initial-cluster=n1=" in err
    assert sorted(path.name for path in (made / "member").iterdir()) == ["snap", "wal"]
    code, _, err = run("snapshot", "restore", str(file), *flags)
    assert code == 2
    assert "is not empty" in err


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        (["--bump-revision=0", "--mark-compacted"], "must be used together"),
        (["--bump-revision=-1", "--mark-compacted"], "is not in the range"),
        (["--name=c"], "does not include this member"),
        (["--initial-advertise-peer-urls=http://c:1"], "--initial-advertise-peer-urls is"),
        (["--initial-cluster=a"], "--initial-cluster"),
    ],
)
def test_conflicting_flags_are_rejected_first(run, tmp_path: Path, flags: list[str], message: str):
    made = tmp_path / "made"
    given = [f"--data-dir={made}", "--name=a", "--initial-cluster=a=http://a:2380", *flags]
    code, _, err = run("snapshot", "restore", str(tmp_path / "backup"), *given)
    assert code == 2
    assert message in err
    assert not made.exists()


@pytest.mark.parametrize(
    ("flags", "revision", "compacted"),
    [
        ([], 1_000_000_003, True),
        (["--mark-compacted"], 1_000_000_003, True),
        (["--bump-revision=5"], 8, True),
        (["--bump-revision=0"], 3, False),
    ],
)
def test_restore_reuses_no_revision_unless_asked(
    run, file: Path, tmp_path: Path, flags: list[str], revision: int, compacted: bool
):
    code, _, err = run("snapshot", "restore", str(file), f"--data-dir={tmp_path / 'made'}", *flags)
    assert (code, "warning" in err) == (0, False)
    [snapshot] = (tmp_path / "made/member/snap").iterdir()
    store = read_backup(OsDisk(no_loop), str(snapshot)).machine.store
    assert (store.revision, store.compacted_revision > 3) == (revision, compacted)


def test_hash_check_can_be_skipped_and_cleared_alarms_are_reported(run, tmp_path: Path):
    made = rig()
    made.run(AlarmRequest(AlarmAction.ACTIVATE, 0xAB, AlarmType.NOSPACE))
    content = snapshot_file(captured(made.machine))
    content += bytes(-len(content) % 512) + bytes(32)
    file = tmp_path / "backup"
    file.write_bytes(content)
    flags = [f"--data-dir={tmp_path / 'made'}", "--bump-revision=7", "--mark-compacted"]
    code, _, err = run("snapshot", "restore", str(file), *flags)
    assert code == 1
    assert "SHA-256" in err
    code, out, err = run("snapshot", "restore", str(file), *flags, "--skip-hash-check")
    assert code == 0
    assert "revision 10 with 2 keys" in out.decode()
    assert "cleared the old cluster's alarm NOSPACE of member ab" in err


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        (["--time=yesterday"], "'yesterday' is not of the form 2026-12-21T23:00:00Z"),
        (["--time=2026-12-21T23:00:00"], "has no time zone: add Z"),
        (["--revision=0"], "--revision"),
        (["--revision=2"], "is at revision 3, after --revision 2: use an earlier backup"),
        (["--time=2026-12-21T23:00:00+01:00"], "has no timestamp; use --revision"),
        (["--log=nowhere"], "nowhere contains no log"),
    ],
)
def test_unreachable_point_in_time_is_rejected(
    run, file: Path, tmp_path: Path, flags: list[str], message: str
):
    made = tmp_path / "made"
    code, _, err = run("snapshot", "restore", str(file), f"--data-dir={made}", *flags)
    assert code == 2
    assert message in err
    assert not made.exists()


def test_restore_without_a_log_reports_where_the_backup_ends(run, file: Path, tmp_path: Path):
    flags = (f"--data-dir={tmp_path / 'made'}", "--revision=5")
    code, _, err = run("snapshot", "restore", str(file), *flags)
    assert code == 0
    assert f"{file} ends at revision 3; later writes are not in the new cluster" in err
