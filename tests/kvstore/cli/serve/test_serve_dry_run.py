"""``kvstore serve --dry-run`` predicts a start, beside a member that holds the directory."""

import socket
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.support.backups import SAVED
from tests.support.certificates import Authority
from wal.lock import OsLock

Run = Callable[..., tuple[int, bytes, str]]
PEER_URL = "https://127.0.0.1:2380"


def contents(directory: Path) -> dict[Path, int]:
    return {path: path.stat().st_mtime_ns for path in directory.rglob("*")}


@pytest.fixture
def check(run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Run]:
    """Yield the dry run of an encrypted member, which must change no file and use no port."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("kvstore.cli.common.logs.queue_stderr", lambda: None)
    for method in ("bind", "connect"):
        monkeypatch.setattr(socket.socket, method, lambda *_: pytest.fail("used the network"))
    Path("backup").write_bytes(SAVED)
    Path("key").write_text("01" * 32)
    Path("other-key").write_text("02" * 32)
    member = ["--name=n1", "--data-dir=data", "--encryption-key-file=key"]
    assert run("snapshot", "restore", "backup", *member)[0] == 0
    lock = OsLock("data/member/wal")

    def dry_run(*flags: str) -> tuple[int, bytes, str]:
        before = contents(tmp_path)
        result = run("serve", "--dry-run", *member, *flags)
        assert contents(tmp_path) == before
        return result

    yield dry_run
    lock.release()


def test_valid_settings_pass(check: Run) -> None:
    code, out, err = check("--audit-log=audit.log", "--enable-distributed-tracing")
    assert code == 0, err
    assert b"of n1 in data are valid" in out
    code, _, err = check("--data-dir=new", "--peer-auto-tls", f"--listen-peer-urls={PEER_URL}")
    assert code == 0, err
    assert "new has no member data" in err


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ("--snapshot-count=many", "--snapshot-count"),
        ("--encryption-key-file=missing", "No such file"),
        ("--encryption-key-file=other-key", "encrypted"),
        ("--auth-token=jwt,priv-key=missing,sign-method=ES256", "missing"),
        ("--audit-log=missing/audit.log --log-level=fatal", "existing directory"),
        ("--name=n2 --initial-advertise-peer-urls=http://127.0.0.1:1", "holds member"),
        ("--listen-peer-urls=http://[::1]:1 --listen-metrics-urls=http://[::1]:1", "also set"),
        ("--data-dir=backup", "not a directory"),
        ("--data-dir=new --initial-cluster=n2=http://127.0.0.1:1", "--initial-cluster"),
        ("--data-dir=new --initial-root-password-file=missing", "No such file"),
    ],
)
def test_mistake_is_reported(check: Run, flags: str, message: str) -> None:
    code, out, err = check(*flags.split())
    assert code
    assert not out
    assert message in err


@pytest.mark.parametrize(
    ("peer", "metrics", "overlaps"),
    [
        ("0.0.0.0:1", "127.0.0.1:1", True),
        ("[::1]:1", "[::]:1", True),
        ("localhost:1", "127.0.0.1:1", True),
        ("127.0.0.2:1", "127.0.0.1:1", False),
        ("0.0.0.0:1", "[::1]:1", False),
        ("0.0.0.0:1", "127.0.0.1:2", False),
    ],
)
def test_addresses_must_not_overlap(check: Run, peer: str, metrics: str, overlaps: bool) -> None:
    flags = f"--listen-peer-urls=http://{peer}", f"--listen-metrics-urls=http://{metrics}"
    code, _, err = check(*flags)
    assert (bool(code), "also set" in err) == (overlaps, overlaps), err


def test_certificate_must_work(check: Run, tmp_path: Path) -> None:
    authority = Authority(tmp_path)

    def check_peer(cert: str, key: str, url: str = PEER_URL) -> tuple[int, bytes, str]:
        return check(
            f"--listen-peer-urls={PEER_URL}",
            f"--initial-advertise-peer-urls={url}",
            f"--peer-trusted-ca-file={authority.file}",
            f"--peer-cert-file={cert}",
            f"--peer-key-file={key}",
        )

    cert, key = authority.pair("member")
    expired_cert, other_key = authority.pair("expired", ends=datetime(2020, 1, 1, tzinfo=UTC))
    assert check_peer(cert, key)[0] == 0
    assert check_peer(cert, other_key)[0] == 1
    assert "does not work for 127.0.0.9" in check_peer(cert, key, "https://127.0.0.9:2380")[2]
    assert "have expired" in check_peer(expired_cert, other_key)[2]
