"""Three-node clusters of ZooKeeper and NATS that sync every write."""

import contextlib
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from bench import go
from bench.figures import BenchError
from bench.systems import STOP_SECONDS
from kvstore.cli.serve.cluster_nodes import HOST
from kvstore.cli.serve.processes import NodeProcess, port_is_free, stop_all

SOURCES: Final = Path(__file__).with_name("peers")
ZOOKEEPER_PORTS: Final = (16479, 16579, 16679)
NATS_PORTS: Final = (17479, 17579, 17679)
PORTS_PER_NODE: Final = 3
"""A node's ports for its peers follow its client port."""


class Cluster(NamedTuple):
    """A cluster that has been started. Its client waits until it is ready."""

    version: str
    addresses: list[str]
    pids: list[int]


def zookeeper(base_dir: Path) -> contextlib.AbstractContextManager[Cluster]:
    """Run ZooKeeper with its sample configuration and the heap limit of ``zkServer.sh``."""
    jars = _zookeeper_jars()
    servers = "".join(
        f"server.{number}={HOST}:{port + 1}:{port + 2}\n"
        for number, port in enumerate(ZOOKEEPER_PORTS, start=1)
    )
    main_class = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
    commands = []
    for number, port in enumerate(ZOOKEEPER_PORTS, start=1):
        home = base_dir / f"zookeeper{number}"
        home.mkdir()
        (home / "myid").write_text(str(number))
        (home / "zoo.cfg").write_text(
            f"tickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir={home}\n"
            f"admin.enableServer=false\nclientPortAddress={HOST}\nclientPort={port}\n{servers}"
        )
        commands.append(["java", "-Xmx1000m", "-cp", f"{jars}/*", main_class, f"{home}/zoo.cfg"])
    version = next(jars.glob("zookeeper-[0-9]*.jar")).stem.removeprefix("zookeeper-")
    return _running(f"ZooKeeper {version}", commands, ZOOKEEPER_PORTS, base_dir)


def nats(base_dir: Path) -> contextlib.AbstractContextManager[Cluster]:
    """Run NATS with JetStream and ``sync_interval: always``."""
    program = go.PROGRAMS / "nats-server"
    go.build(SOURCES, "github.com/nats-io/nats-server/v2", program)
    routes = ", ".join(f'"nats://{HOST}:{port + 1}"' for port in NATS_PORTS)
    commands = []
    for number, port in enumerate(NATS_PORTS, start=1):
        settings = base_dir / f"nats{number}.conf"
        settings.write_text(
            f'server_name: n{number}\nlisten: "{HOST}:{port}"\n'
            f'jetstream {{ store_dir: "{base_dir}/nats{number}", sync_interval: always }}\n'
            f'cluster {{ name: peers, listen: "{HOST}:{port + 1}", routes: [{routes}] }}\n'
        )
        commands.append([str(program), "-c", str(settings)])
    version = subprocess.check_output([program, "-v"], text=True).split()[-1].removeprefix("v")
    return _running(f"NATS {version}", commands, NATS_PORTS, base_dir)


def _zookeeper_jars() -> Path:
    maven, jars = shutil.which("mvn"), go.PROGRAMS / "zookeeper"
    if maven is None:
        raise BenchError("cannot install ZooKeeper: install Maven 3.10 and Java 25, or newer")
    # Jars of an earlier version must not stay on the class path.
    shutil.rmtree(jars, ignore_errors=True)
    goals = ("validate", "dependency:copy-dependencies")
    command = [maven, "-q", "-B", *goals, f"-DoutputDirectory={jars}"]
    result = subprocess.run(command, cwd=SOURCES, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise BenchError(f"cannot install ZooKeeper: {result.stdout.strip()}")
    return jars


@contextlib.contextmanager
def _running(
    version: str, commands: Sequence[Sequence[str]], ports: Sequence[int], base_dir: Path
) -> Iterator[Cluster]:
    for first in ports:
        for port in range(first, first + PORTS_PER_NODE):
            if not port_is_free(HOST, port):
                raise BenchError(f"{version} needs port {port}, which is in use")
    nodes: list[NodeProcess] = []
    try:
        for command, port in zip(commands, ports, strict=True):
            nodes.append(NodeProcess(version, command, base_dir / f"{port}.log"))
        yield Cluster(version, [f"{HOST}:{port}" for port in ports], [node.pid for node in nodes])
    finally:
        stop_all(nodes, seconds=STOP_SECONDS)
