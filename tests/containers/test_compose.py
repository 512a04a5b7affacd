"""The image and the Compose file work as documented, in real containers."""

from __future__ import annotations

import os
import platform
from collections.abc import Iterator
from typing import Final

import pytest

from tests.containers import podman, service_images
from tests.containers.project import WAIT_SECONDS, Project, documented, has_docker
from tests.e2e.busy_host import check_healthy
from tests.support.tools import needs

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(2400)]

NODES: Final = ("node1", "node2", "node3")
MEMBERS: Final = ("secure1", "secure2", "secure3")
KEY: Final = "v1/kv/demo/greeting"
CURL: Final = "curl --silent --fail --max-time 10 --noproxy '*'"
ADMIN: Final = "docker compose run --rm -T admin"


@pytest.fixture(scope="module")
def engine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Project]:
    directory = tmp_path_factory.mktemp("compose") / "kvstore"
    if has_docker():
        yield Project(directory, os.environ, [])
        return
    if problem := podman.problem():
        pytest.skip(problem)
    installation = podman.Podman()
    project = Project(directory, installation.variables, installation.on_host)
    with installation.running():
        installation.build(directory, project.image_tags())
        yield project


@pytest.fixture
def project(engine: Project) -> Iterator[Project]:
    yield engine
    engine.remove()


def interrupt_each_way(project: Project, services: tuple[str, ...], up: str, read: str) -> None:
    """Stop one service, kill another, and take all down. ``read`` must print "hello" each time."""
    stopped, killed = map(project.container, services[:2])
    project.run(f"docker compose stop {services[0]}")
    assert project.run(f"docker inspect --format '{{{{.State.ExitCode}}}}' {stopped}") == "0\n"
    project.run(f"docker start {stopped}", f"docker kill {killed}")
    project.wait(read, "hello")
    project.run(f"docker compose down {' '.join(services)}", up)
    project.wait_healthy(*services)
    project.wait(read, "hello")


def replace(project: Project, service: str, heading: str) -> None:
    """Delete a member's volume, and follow the section that replaces it."""
    remove, wait_for_member, start = documented("compose.md", heading)
    project.run(remove, f"docker volume rm {project.name}_{service}")
    with project.start(wait_for_member) as waiting:
        assert waiting.stdout is not None
        try:
            assert any("waiting for member" in line for line in waiting.stdout)
            project.run(start)
            output, _ = waiting.communicate(timeout=WAIT_SECONDS)
        finally:
            waiting.kill()
    assert waiting.returncode == 0, output
    project.wait_healthy(service)


def test_cluster_and_gateways_survive_interruptions_and_a_lost_volume(project: Project) -> None:
    compaction = "RETENTION=24h COMPACT_NEAR_QUOTA=true"
    project.run("docker compose build node1", f"{compaction} docker compose up --build --detach")
    project.wait_healthy(*NODES)
    project.run(f"{CURL} -X PUT 127.0.0.1:2379/{KEY} -d hello")
    inside = "docker compose exec -T node1"
    project.run(
        f"{inside} sh -c '[ $(id -u) = 10001 -a -O /var/lib/kvstore/member ]'",
        f"{inside} python -c 'import kvstore.store.mvcc._index, kvstore.member.api.grpc._codec'",
        f"{inside} env EDITOR='sed -i s/hello/hello!/' kvstore edit demo/greeting",
    )
    code, output = project.attempt(
        f"{inside} kvstore cluster --client-ports=4001,4002,4003 --peer-ports=5001,5002,5003"
    )
    assert code != 0
    assert "error: cannot use /data" in output
    assert "Traceback" not in output

    up = "docker compose up --detach"
    interrupt_each_way(project, NODES, up, f"{CURL} 127.0.0.1:2379/{KEY}")
    project.run("docker compose down", up)
    project.wait(f"{CURL} 127.0.0.1:32379/{KEY}", "hello!")
    replace(project, "node2", "Replace a development node")
    project.wait(f"{CURL} 127.0.0.1:22379/{KEY}", "hello!")

    # Without its dependencies, the profile needs no image from a registry.
    up = "docker compose --profile gateway up --detach --no-deps"
    project.run(f"{up} --build gateway1 gateway2 shop prices")
    project.wait_healthy("gateway1", "gateway2")
    project.wait(f"{CURL} 127.0.0.1:18080/shop/", "prices 1")
    read = f"{CURL} 127.0.0.1:8080/shop/ | grep 'prices 1' && echo hello"
    interrupt_each_way(project, ("gateway1", "gateway2"), f"{up} gateway1 gateway2", read)


@pytest.mark.release
def test_secure_cluster_survives_interruptions_a_lost_volume_and_a_restore(
    project: Project,
) -> None:
    up, doctor, *_ = documented("deployment.md", "Docker Compose")
    project.run(up)
    project.wait_healthy(*MEMBERS)
    assert "backup --to backups" in check_healthy(*project.attempt(doctor))
    project.run(
        f"{ADMIN} put config/shop/greeting hello",
        "docker compose exec -T secure1 test ! -e /etc/kvstore/ca-key.pem",
        *documented("compose.md", "Configure a client"),
        *documented("compose.md", "Back up"),
    )
    assert "backup --to" not in check_healthy(*project.attempt(doctor))
    token = project.run("cat shop/token").strip()
    read = (
        f"{CURL} --cacert shop/ca.pem -H 'Authorization: Bearer {token}' "
        "https://127.0.0.1:{}/v1/kv/config/shop/greeting"
    )
    interrupt_each_way(project, MEMBERS, up.replace(" --build", ""), read.format(12379))
    replace(project, "secure2", "Replace a member that lost its volume")
    project.wait(read.format(12380), "hello")

    project.run(f"{ADMIN} put config/shop/greeting wrong", *documented("compose.md", "Restore"))
    for port in (12379, 12380, 12381):
        project.wait(read.format(port), "hello")


@needs("busybox", f"/lib/ld-musl-{platform.machine()}.so.1")
def test_copied_folder_runs_a_service_in_any_image(project: Project) -> None:
    if has_docker():
        project.run("docker compose build node1")
    project.run(documented("deployment.md", "Docker Compose")[0])
    project.wait_healthy(*MEMBERS)
    project.run(
        f"{ADMIN} put config/web/greeting hello",
        f"{ADMIN} init client /certificates/cluster web --read config/web/ --write services/web/",
        "mkdir prod",
        "docker compose run --rm -T --entrypoint tar admin -cC /certificates/cluster clients/web"
        " | tar -xC prod",
        "chmod -R a+rX prod",
    )
    for base in service_images.BASES:
        service_images.build(project, base)
    service_images.write_compose_file(project, "web.yaml")
    project.run("docker compose -f web.yaml up --detach")
    containers = {base: project.container(base) for base in service_images.BASES}

    def all_serve(greeting: str) -> None:
        for container in containers.values():
            read = f"docker exec {container} /busybox wget -qO- http://127.0.0.1:8080/config.json"
            project.wait(read, f'{{"greeting":"{greeting}"}}')

    all_serve("hello")
    project.run(f"{ADMIN} put config/web/greeting hi")
    all_serve("hi")

    for base, container in containers.items():
        inside = f"docker exec {container}"
        kvstore = "/opt/kvstore/bin/kvstore"
        project.wait(f"{inside} {kvstore} get --prefix --keys-only services/web/ | grep -c :", "3")
        run = f"{kvstore} run --no-report --prefix=config/web/ --file=/dev/shm/config.json --"
        variables = project.run(f"{inside} {run} /busybox env 2>/dev/null | sort")
        assert variables == project.run(f"{inside} /busybox env | sort")
        # This needs a temporary directory.
        project.run(f"{inside} {kvstore} run --prefix=config/web/ --signal=HUP -- /busybox true")
        _, output = project.attempt(
            f"{inside} /busybox env -u KVSTORE_CONFIG KVSTORE_TOKEN_FILE=/etc/kvstore/token "
            f"{kvstore} --endpoints=https://secure1:2379 get config/web/greeting"
        )
        assert ("certificate" if base == "empty" else "greeting\nhi") in output

    project.run(f"docker kill {' '.join(map(project.container, MEMBERS))}")
    project.run(f"docker restart --time=0 {' '.join(containers.values())}")
    all_serve("hi")
