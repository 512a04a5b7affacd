"""The systemd units are valid, and a node runs under their restrictions."""

import ctypes
import re
import shutil
import signal
import socket
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from kvstore.cli.programs.run import run
from tests.e2e.cluster import free_ports
from tests.e2e.commands import KVSTORE, START_SECONDS, STOP_SECONDS
from tests.e2e.namespaces import isolate_network
from tests.e2e.processes import environment, read_url, wait_for

UNITS = sorted((Path(__file__).resolve().parent.parent / "deploy/systemd").glob("*.service"))
UNIT = next(unit for unit in UNITS if unit.name == "kvstore.service")
EXPOSURE_MAX = 1.5
"""Out of 10. systemd rates up to 2 as "OK", and most services score 9."""
PR_SET_MDWE = 65
PR_MDWE_REFUSE_EXEC_GAIN = 1

needs_systemd = pytest.mark.skipif(
    shutil.which("systemd-analyze") is None, reason="needs systemd-analyze (package systemd)"
)


def _analyze(*arguments: str | Path) -> str:
    done = subprocess.run(
        ["systemd-analyze", *arguments], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


@needs_systemd
@pytest.mark.parametrize("unit", UNITS, ids=lambda unit: unit.stem)
def test_units_pass_systemd_analyze(unit: Path, tmp_path: Path) -> None:
    # The program is not installed here, and the unit that this one depends on is in the same
    # folder.
    for each in UNITS:
        text = each.read_text().replace("/opt/kvstore/bin/kvstore", "/bin/true")
        (tmp_path / each.name).write_text(text)
    assert _analyze("verify", "--man=no", tmp_path / unit.name) == ""
    exposure = _analyze("security", "--offline=yes", unit)
    found = re.search(r"exposure level for \S+: ([\d.]+)", exposure)
    assert found is not None
    assert float(found[1]) <= EXPOSURE_MAX


@needs_systemd
def test_service_recipe_passes_systemd_analyze(tmp_path: Path) -> None:
    text = (UNIT.parents[1] / "services/web@.service").read_text()
    (tmp_path / "web@.service").write_text(text.replace("/opt/kvstore/bin/kvstore", "/bin/true"))
    assert _analyze("verify", "--man=no", tmp_path / "web@8080.service") == ""


def test_unit_does_not_hide_the_source_of_process_metrics() -> None:
    # prometheus_client exports no process_* metric at all if it cannot read /proc/stat.
    settings = dict(re.findall(r"^(\w+)=(.*)$", UNIT.read_text(), re.MULTILINE))
    assert settings.get("ProcSubset", "all") == "all"
    assert "/proc" not in settings.get("InaccessiblePaths", "")


def _calls_of(groups: list[str]) -> set[str]:
    """Return the system calls in these systemd groups."""
    calls: set[str] = set()
    for group in groups:
        listed = {line.strip() for line in _analyze("syscall-filter", group).splitlines()[1:]}
        named = {line for line in listed if line and not line.startswith("#")}
        calls |= {name for name in named if not name.startswith("@")}
        calls |= _calls_of([name for name in named if name.startswith("@")])
    return calls


def _allowed_calls(unit: Path) -> set[str]:
    """Return the system calls that the unit's ``SystemCallFilter=`` lines allow."""
    calls: set[str] = set()
    for words in re.findall(r"^SystemCallFilter=(.*)$", unit.read_text(), re.MULTILINE):
        if words.startswith("~"):
            calls -= _calls_of(words.removeprefix("~").split())
        else:
            calls |= _calls_of(words.split())
    return calls


def _tracer(unit: Path, output: Path) -> list[str]:
    """Return a command prefix that records the system calls that a unit forbids."""
    names = ",".join(f"?{name}" for name in sorted(_allowed_calls(unit)))
    # With -D, the program is a child of this process instead of strace.
    options = ["-D", "-f", "--seccomp-bpf", "-qq", "-e", "signal=none", "-e", f"trace=!{names}"]
    return ["strace", *options, "-o", str(output)]


def _deny_executable_memory() -> None:
    """Emulate ``MemoryDenyWriteExecute=`` with prctl."""
    ctypes.CDLL(None).prctl(PR_SET_MDWE, PR_MDWE_REFUSE_EXEC_GAIN, 0, 0, 0)


@needs_systemd
@pytest.mark.e2e
@pytest.mark.skipif(shutil.which("strace") is None, reason="needs strace")
def test_node_runs_under_the_unit_restrictions(tmp_path: Path) -> None:
    before, ports = isolate_network()
    seen, log_file = tmp_path / "forbidden", tmp_path / "log"
    command = [*KVSTORE, "serve", f"--data-dir={tmp_path / 'data'}"]
    manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    with manager, log_file.open("wb") as log:
        manager.bind(str(tmp_path / "notify"))
        manager.settimeout(START_SECONDS)
        node = subprocess.Popen(
            [*before, *_tracer(UNIT, seen), *command],
            stdout=log,
            stderr=log,
            env=environment() | ports | {"NOTIFY_SOCKET": str(tmp_path / "notify")},
            preexec_fn=_deny_executable_memory,
        )
        try:
            assert manager.recv(100) == b"READY=1", log_file.read_text()
        finally:
            node.send_signal(signal.SIGTERM)
            assert node.wait(STOP_SECONDS) == 0, log_file.read_text()
    assert seen.read_text() == ""


@needs_systemd
@pytest.mark.long
@pytest.mark.skipif(shutil.which("strace") is None, reason="needs strace")
def test_gateway_runs_under_the_unit_restrictions(tmp_path: Path) -> None:
    seen = tmp_path / "forbidden"
    flags = ("listen", "listen-dns", "endpoints", "listen-metrics")
    ports = free_ports(len(flags))
    options = [f"--{flag}=127.0.0.1:{port}" for flag, port in zip(flags, ports, strict=True)]
    options += ["--workers=2", "--shutdown-delay=0s", f"--data-dir={tmp_path / 'data'}"]

    def is_live() -> bool:
        with suppress(OSError):
            read_url(f"http://127.0.0.1:{ports[-1]}/livez")
            return True
        return False

    gateway = subprocess.Popen(
        [*_tracer(UNIT.with_name("kvstore-gateway.service"), seen), *KVSTORE, "gateway", *options],
        env=environment(),
        preexec_fn=_deny_executable_memory,
    )
    try:
        wait_for("the gateway responds", is_live, START_SECONDS)
    finally:
        gateway.send_signal(signal.SIGTERM)
        assert gateway.wait(STOP_SECONDS) == 0
    assert seen.read_text() == ""


def test_run_recipe_leaves_time_to_start_from_the_cache_after_a_hung_start() -> None:
    guide = (UNIT.parents[2] / "docs/guides/containers.md").read_text()
    (start_seconds,) = re.findall(r"^TimeoutStartSec=(\d+)$", guide, re.MULTILINE)
    defaults = {each.name: each.to_info_dict()["default"] for each in run.params}
    assert int(start_seconds) > 2 * defaults["ready_seconds"] + defaults["stop_seconds"]
