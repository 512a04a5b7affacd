"""As a container's first process, each long-running program reaps orphans and obeys SIGTERM."""

import os
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from kvstore.types import InstanceReport, RolloutStatusRequest, calls
from tests.e2e.cluster import HOST, Cluster, free_ports
from tests.e2e.commands import KVSTORE, kvstore
from tests.e2e.processes import READY_SECONDS, Program, read_url, wait_for

pytestmark = [pytest.mark.e2e, pytest.mark.long]

UNSHARE = ["unshare", "--map-root-user", "--pid", "--kill-child", "--mount-proc"]
GATEWAY = "gateway --listen={0} --listen-metrics={1} --shutdown-delay=0s --data-dir=data"
PROGRAM = "-- sh -c 'echo started; exec sleep 600'"
COMMANDS = {
    "serve": ("serve --listen-client-urls=http://{0} --listen-peer-urls=http://{1}", "leader", 0),
    "cluster": ("cluster --client-ports={2} --peer-ports={3}", "curl", 0),
    "gateway": (f"{GATEWAY} --workers=1", "serving on", 0),
    "workers": (f"{GATEWAY} --workers=2", "serving on", 0),
    "agent": ("agent --listen={0} --data-dir=data", "listening", 0),
    "backup": ("backup --to=backups --every=1h", ".backup", 0),
    "render": ("render --format=json out.json --prefix=first/ --optional=first/", "out.json", 0),
    "run": (f"run --prefix=first/ --optional=first/ {PROGRAM}", "started", 143),
    "register": (f"service register --name=first --address={{0}} {PROGRAM}", "started", 143),
    "lock": (f"lock first-lock {PROGRAM}", "started", 143),
    "elect": ("elect first-election winner", "winner", 0),
}
"""Each program's arguments, what it prints once it runs, and its exit code after SIGTERM."""


@pytest.fixture(scope="module", autouse=True)
def _pid_namespaces() -> None:
    if subprocess.run(["env", *UNSHARE, "true"], capture_output=True).returncode:
        pytest.skip("cannot create a PID namespace")


@pytest.fixture
def host() -> str:
    """A host name that no concurrent test has, because instance names are unique per network."""
    return f"host{os.getpid()}"


def container(host: str, url: str, directory: Path, arguments: str) -> Program:
    """Return a command as the first process of a container that has this machine's network."""
    entrypoint = f"hostname {host}; cd {directory}; exec {shlex.join(KVSTORE)} {arguments}"
    command = ["env", f"KVSTORE_ENDPOINTS={url}", "sh", "-ec", entrypoint]
    return Program("container", [*UNSHARE, "--uts", *command], directory / "log")


def children_of(pid: int) -> list[int]:
    return [int(each) for each in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


@pytest.mark.parametrize(
    ("name", "is_first"), [*((name, True) for name in COMMANDS), ("workers", False)]
)
def test_program_outlives_a_child_that_it_did_not_start(
    shared_cluster: Cluster, tmp_path: Path, name: str, is_first: bool
) -> None:
    arguments, running, code = COMMANDS[name]
    ports = free_ports(2)
    arguments = arguments.format(*(f"{HOST}:{port}" for port in ports), *ports)
    entrypoint = f"cd {tmp_path}; sleep 600 & exec {shlex.join(KVSTORE)} {arguments}"
    command = ["env", f"KVSTORE_ENDPOINTS={shared_cluster.urls[0]}", "sh", "-c", entrypoint]
    program = Program(name, [*UNSHARE, *command] if is_first else command, tmp_path / "log")
    program.start()
    try:
        program.wait_output(running)
        if arguments.startswith("gateway"):
            read_url(f"http://{HOST}:{ports[1]}/livez")
        pid = children_of(program.pid)[0] if is_first else program.pid
        inherited = children_of(pid)[0]
        os.kill(inherited, signal.SIGKILL)
        wait_for("it is reaped", lambda: not Path(f"/proc/{inherited}").exists(), READY_SECONDS)
        os.kill(pid, signal.SIGTERM)
        assert program.wait_end() == code, program.log()
        assert "Traceback" not in program.output()
    finally:
        program.discard()


@pytest.mark.parametrize("name", ["run", "render"])
def test_first_process_reports_as_a_whole_instance(
    shared_cluster: Cluster, tmp_path: Path, host: str, name: str
) -> None:
    """It is forked like a worker, whose instance would outlive it until the next worker starts."""
    prefix = f"whole-{name}/"
    arguments = COMMANDS[name][0].replace("first/", prefix)
    program = container(host, shared_cluster.urls[0], tmp_path, arguments)
    with shared_cluster.client() as client:

        def instances() -> list[InstanceReport]:
            request = RolloutStatusRequest(prefix.encode())
            return client.call(calls.ROLLOUT_STATUS, request).instances

        program.start()
        try:
            (instance,) = wait_for("a report", instances, READY_SECONDS)
            assert (instance.name, instance.workers) == (f"{host}-1", [])
            os.kill(children_of(program.pid)[0], signal.SIGTERM)
            program.wait_end()
            assert instances() == []
        finally:
            program.discard()


@pytest.mark.parametrize("name", ["run", "render"])
def test_containers_with_one_host_name_are_separate_instances(
    shared_cluster: Cluster, tmp_path: Path, host: str, name: str
) -> None:
    prefix, url = f"namesakes-{name}/", shared_cluster.urls[0]
    arguments = COMMANDS[name][0].replace("first/", prefix).replace("run ", "run --min-uptime=0s ")
    programs = []
    for number in range(2):
        (directory := tmp_path / str(number)).mkdir()
        programs.append(container(host, url, directory, arguments))
    names = [f"{host}-1", f"{host}-1.2"]
    with shared_cluster.client() as client:

        def running() -> dict[str, str]:
            status = client.call(calls.ROLLOUT_STATUS, RolloutStatusRequest(prefix.encode()))
            return {each.name: each.id for each in status.instances if each.applied_revision}

        try:
            programs[0].start()
            wait_for("the first report", running, READY_SECONDS)
            programs[1].start()
            wait_for("the second report", lambda: len(running()) == 2, READY_SECONDS)
            before = running()
            assert sorted(before) == names

            options = ("--rollout", "--steps=1,100%", "--bake=100ms", "--timeout=2m")
            result = kvstore("--endpoints", url, "put", f"{prefix}a", "1", *options)
            assert result.returncode == 0, result

            # After a crash, it replaces its own report, which is how a rollout sees a restart.
            os.kill(children_of(programs[1].pid)[0], signal.SIGKILL)
            programs[1].wait_end()
            programs[1].start()
            earlier = set(before.values())
            wait_for("a new report", lambda: set(running().values()) - earlier, READY_SECONDS)
            after = running()
            assert (sorted(after), after[names[0]]) == (names, before[names[0]])
        finally:
            for program in programs:
                program.discard()


def test_command_keeps_the_identity_of_the_first_process() -> None:
    script = (
        "import os, subprocess; from kvstore.shared.runtime.first_process import *;"
        "leave_first_process(); other = subprocess.Popen(['sleep', '600']);"
        "print(started_pid(), ends_container(os.getpid()), ends_container(other.pid)); exit(7)"
    )
    result = subprocess.run([*UNSHARE, sys.executable, "-c", script], capture_output=True)
    assert (result.stdout, result.returncode) == (b"1 True False\n", 7)
