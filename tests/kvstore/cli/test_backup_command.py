"""``kvstore backup``, run once or on a schedule."""

from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from kvstore.cli.backup import backup
from kvstore.client import UnreachableError
from kvstore.errors import Code, ErrorKind
from kvstore.health.models import ClusterHealth, EndpointStatus, MemberHealth
from kvstore.tools.doctor.probe import EndpointHealth
from kvstore.types import Member, MemberListResponse, RangeResponse, ResponseHeader, StatusResponse
from tests.support.backups import SENT

JANUARY_2 = datetime(2026, 1, 2, tzinfo=UTC).timestamp()
HEADER_RESPONSE = RangeResponse(ResponseHeader(0xAB, 1, 3, 1))
UNREACHABLE = UnreachableError(Code.UNAVAILABLE, "no endpoint could be reached", retryable=True)


@pytest.fixture(autouse=True)
def cluster(fake, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Return a fake cluster that serves a backup."""
    monkeypatch.setattr(fake, "save_snapshot", lambda self, write: write(SENT), raising=False)
    fake.responses["get"] = HEADER_RESPONSE
    return fake


def metrics(file: Path) -> dict[str, float]:
    lines = [line for line in file.read_text().splitlines() if not line.startswith("#")]
    return {name: float(value) for name, value in (line.split(" ") for line in lines)}


def test_single_backup_is_taken_and_reported(run, tmp_path: Path):
    target, metrics_file = tmp_path / "kept" / "here", tmp_path / "backup.prom"
    code, _, err = run("backup", f"--to={target}", "--keep=2", f"--metrics-file={metrics_file}")
    assert code == 0, err
    (file,) = target.iterdir()
    assert file.read_bytes() == SENT
    assert f"saved {file.name}" in err
    values = metrics(metrics_file)
    assert values.pop("kvstore_backup_last_success_timestamp_seconds") > 1.7e9
    assert values == {"kvstore_backup_size_bytes": len(SENT), "kvstore_backup_failures_total": 0}


@pytest.mark.parametrize(
    ("error", "exit_code", "message"),
    [
        (UNREACHABLE, 4, "error: no endpoint could be reached"),
        (ErrorKind.NO_LEADER.error(), 1, "stop it, and copy its data directory"),
        (ErrorKind.AUTH_FAILED.error(), 1, "check --user, KVSTORE_USER and KVSTORE_PASSWORD"),
    ],
)
def test_failures_are_counted_across_runs(
    run, cluster, tmp_path: Path, error: Exception, exit_code: int, message: str
):
    metrics_file = tmp_path / "backup.prom"
    command = ("backup", f"--to={tmp_path / 'kept'}", f"--metrics-file={metrics_file}")
    assert run(*command)[0] == 0
    before = metrics(metrics_file)
    cluster.responses["get"] = error
    for failures in (1, 2):
        code, _, err = run(*command)
        assert code == exit_code
        assert message in err
        assert metrics(metrics_file) == before | {"kvstore_backup_failures_total": failures}


def test_backup_of_an_encrypted_store_needs_a_key_or_plaintext(
    run, cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    cluster.responses["status"] = StatusResponse(isEncrypted=True)
    to = f"--to={tmp_path / 'kept'}"
    for command in (
        ["backup", to],
        ["backup", to, "--dry-run"],
        ["snapshot", "save", tmp_path / "a"],
    ):
        code, _, err = run(*map(str, command))
        assert code != 0
        assert "this backup has no key" in err
        assert "age-keygen -o " in err
    assert not [path for path in tmp_path.rglob("*") if path.is_file()]
    assert run("backup", to, "--plaintext")[0] == 0
    monkeypatch.setenv("KVSTORE_BACKUP_PLAINTEXT", "true")
    assert run("backup", f"--to={tmp_path / 'other'}")[0] == 0
    assert [path.read_bytes() for path in tmp_path.glob("*/*")] == [SENT, SENT]


def test_no_plaintext_is_written_while_the_encryption_is_unknown(run, cluster, tmp_path: Path):
    cluster.responses["status"] = UNREACHABLE
    assert run("backup", f"--to={tmp_path}")[0] == 4
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("every", ["300", "1s", "1m", "4m59s"])
def test_interval_with_a_unit_or_from_five_minutes_is_accepted(
    run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, every: str
):
    monkeypatch.setattr(backup, "_pause", Mock(side_effect=KeyboardInterrupt))
    assert run("backup", f"--to={tmp_path}", f"--every={every}")[0] == 0
    assert len(list(tmp_path.iterdir())) == 1


def test_read_replica_without_a_member_list_serves_a_backup(run, cluster, tmp_path, monkeypatch):
    report = EndpointHealth(EndpointStatus(url=""), ClusterHealth(members=(MemberHealth(id="1"),)))
    monkeypatch.setattr("kvstore.cli.backup.age_keys.ask", lambda *_: report)
    cluster.responses["member_list"] = ErrorKind.NOT_SUPPORTED_FOR_LEARNER.error()
    assert run("backup", f"--to={tmp_path}")[0] == 0


def test_dry_run_lists_the_backups_to_remove(run, cluster, tmp_path: Path):
    names = [
        f"kvstore-202601{day}T000000Z-00000000000000ab-r3.backup" for day in ("01", "02", "03")
    ]
    for name in names:
        (tmp_path / name).write_bytes(b"")
    cluster.responses["hash_kv"] = ErrorKind.FUTURE_REVISION.error()
    command = ("backup", f"--to={tmp_path}", "--dry-run")
    message = "would take a backup, and remove 2 older ones"
    assert run(*command, "--keep=2") == (0, "\n".join([message, *names[:2], ""]).encode(), "")
    _, out, _ = run(*command, "--keep=1", "--keep-daily=3")
    assert out.decode().splitlines() == ["would take a backup, and remove 1 older one", names[0]]
    assert run(*command) == (0, b"would take a backup, and remove 0 older ones\n", "")
    assert sorted(path.name for path in tmp_path.iterdir()) == names
    cluster.responses["hash_kv"] = ErrorKind.PERMISSION_DENIED.error()
    assert run(*command)[0] == 1


def test_unwritable_directory_is_named(run, tmp_path: Path):
    (tmp_path / "file").write_bytes(b"")
    code, _, err = run("backup", f"--to={tmp_path / 'file'}")
    assert code == 1
    assert f"{tmp_path / 'file'}: Not a directory" in err


def test_scheduled_backup_retries_and_keeps_its_schedule(
    run, cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    """A restart takes no backup before the next one is due."""
    pauses: list[float] = []

    def pause(seconds: float) -> None:
        pauses.append(seconds)
        if len(pauses) == 3:
            raise KeyboardInterrupt

    monkeypatch.setattr(backup, "_pause", pause)
    cluster.responses["get"] = [UNREACHABLE, HEADER_RESPONSE, HEADER_RESPONSE]
    code, _, err = run("backup", f"--to={tmp_path}", "--every=1h")
    assert code == 0
    assert "backup failed, retrying in 60 s: no endpoint could be reached" in err
    assert pauses[0] == backup.RETRY_SECONDS
    assert all(3_500 < seconds <= 3_600 for seconds in pauses[1:])
    assert len(list(tmp_path.iterdir())) == 1


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        (["--every=0"], "--every must be at least 1s"),
        (["--every=1"], "1 needs a unit, such as 1h"),
        (["--every=299.5"], "needs a unit"),
        (["--keep=0"], "--keep"),
        (["--keep-daily=0"], "--keep-daily"),
        (["--listen-metrics-urls=http://127.0.0.1:1"], "needs --every"),
        (["--every=1h", "--listen-metrics-urls=127.0.0.1:1"], "is not of the form http://"),
        (["--every=1h", "--listen-metrics-urls=http://a:b"], "--listen-metrics-urls: http://a:b"),
    ],
)
def test_invalid_flags_are_rejected(run, tmp_path: Path, flags: list[str], message: str):
    code, _, err = run("backup", f"--to={tmp_path / 'kept'}", *flags)
    assert code == 2
    assert message in err
    assert not (tmp_path / "kept").exists()


def test_backup_needs_a_key_if_only_another_member_is_encrypted(
    run, cluster, tmp_path, monkeypatch
):
    members = (MemberHealth(id="1"), MemberHealth(id="2", encryption_key="ab"))
    report = EndpointHealth(EndpointStatus(url=""), ClusterHealth(members=members))
    monkeypatch.setattr("kvstore.cli.backup.age_keys.ask", lambda *_: report)
    cluster.responses["member_list"] = MemberListResponse(members=[Member(), Member()])
    code, _, err = run("backup", f"--to={tmp_path}")
    assert code != 0
    assert "this backup has no key" in err


@pytest.mark.parametrize(
    ("clusters", "has_cluster", "last_success"),
    [
        ([0xAB], False, JANUARY_2),
        ([], False, 0),
        ([0xAB, 0xCD], False, None),
        ([0xAB, 0xCD], True, JANUARY_2),
        ([0xCD], True, 0),
    ],
)
def test_service_whose_first_attempt_fails_reports_the_stored_backup(
    run, cluster, tmp_path: Path, monkeypatch, clusters, has_cluster, last_success
):
    for cluster_id in clusters:
        for day in ("01", "02"):
            name = f"kvstore-202601{day}T000000Z-{cluster_id:016x}-r3.backup"
            (tmp_path / name).write_bytes(b"12345")
    cluster.responses["get"] = HEADER_RESPONSE if has_cluster else UNREACHABLE
    monkeypatch.setattr(cluster, "save_snapshot", Mock(side_effect=UNREACHABLE))
    monkeypatch.setattr(backup, "_pause", Mock(side_effect=KeyboardInterrupt))
    metrics_file = tmp_path / "backup.prom"
    assert run("backup", f"--to={tmp_path}", "--every=1h", f"--metrics-file={metrics_file}")[0] == 0
    values = metrics(metrics_file)
    assert values["kvstore_backup_failures_total"] == 1
    assert values.get("kvstore_backup_last_success_timestamp_seconds") == last_success
    assert values.get("kvstore_backup_size_bytes") == (last_success and 5)
