"""``kvstore serve --dry-run`` predicts a start, beside a member that holds the directory."""

import socket
import threading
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


def forbid(monkeypatch: pytest.MonkeyPatch, method: str) -> None:
    """Fail if this test, or a thread that it starts, calls a socket method."""
    original = getattr(socket.socket, method)
    earlier_threads = set(threading.enumerate()) - {threading.current_thread()}

    def guarded(*args: object) -> object:
        if threading.current_thread() not in earlier_threads:
            pytest.fail("used the network")
        return original(*args)

    monkeypatch.setattr(socket.socket, method, guarded)


@pytest.fixture
def check(run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Run]:
    """Yield the dry run of an encrypted member, which must change no file and open no port."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("kvstore.cli.common.logs.queue_stderr", lambda: None)
    for method in ("listen", "connect"):
        forbid(monkeypatch, method)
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
    assert "cannot create" not in err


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
        ("--listen-client-http-urls=https://127.0.0.1:1", "--cert-file"),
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


@pytest.mark.parametrize(
    ("flags", "expected_code", "message"),
    [
        ("--listen-client-urls=http://192.0.2.1:0", 1, "cannot listen on http://192.0.2.1:0"),
        ("--listen-metrics-urls=unix://key", 1, "is not a socket"),
        (f"--listen-metrics-urls=unix://{'x' * 108}", 1, "too long"),
        ("--listen-client-urls=http://0.0.0.0:1,http://127.0.0.1:1", 1, "port 1 twice"),
        ("--listen-metrics-urls=http://localhost:2379", 1, "port 2379 twice"),
        ("--listen-metrics-urls=unix:///missing/socket", 0, "must exist when the member starts"),
        ("--advertise-client-urls=https://localhost:2379", 0, "use the same scheme"),
    ],
)
def test_unusable_address(check: Run, flags: str, expected_code: int, message: str) -> None:
    code, _, err = check(flags)
    assert code == expected_code, err
    assert message in err


def test_occupied_addresses_and_a_proxy_are_no_findings(check: Run) -> None:
    with socket.socket() as tcp, socket.socket(socket.AF_UNIX) as unix:
        tcp.bind(("127.0.0.1", 0))
        unix.bind("socket")
        code, _, err = check(
            f"--listen-client-urls=http://127.0.0.1:{tcp.getsockname()[1]},unix://socket",
            "--advertise-client-urls=https://proxy.example:443",
        )
    assert (code, err) == (0, "")


@pytest.mark.parametrize(("host", "is_rejected"), [("127.0.0.1", False), ("127.0.0.9", True)])
def test_server_certificate_must_cover_the_advertised_host(
    check: Run, tmp_path: Path, host: str, is_rejected: bool
) -> None:
    cert, key = Authority(tmp_path).pair("server")
    code, _, err = check(
        "--listen-client-urls=https://127.0.0.1:0",
        f"--advertise-client-urls=https://{host}:2379",
        f"--trusted-ca-file={Authority(tmp_path, 'clients').file}",
        f"--cert-file={cert}",
        f"--key-file={key}",
    )
    assert code == 0, err
    assert ("clients would reject" in err) == is_rejected, err


@pytest.mark.long
def test_server_certificate_of_another_cluster_is_a_warning(check: Run, run: Run) -> None:
    for directory in ("prod", "other"):
        assert run("init", directory, "n1=127.0.0.1")[0] == 0
    flags = "--config-file=prod/n1/kvstore.yaml", "--data-dir=new"
    assert "clients would reject" not in check(*flags)[2]
    Path("other/n1/server.pem").replace("prod/n1/server.pem")
    code, _, err = check(*flags)
    assert code == 0, err
    assert "clients would reject" in err
