"""A required rollout on three real members, from its approval through the loss of the leader."""

import contextlib
import re
from pathlib import Path

import pytest

from tests.e2e.commands import Foreground, kvstore
from tests.e2e.conftest import ClusterMaker
from tests.e2e.processes import wait_for

pytestmark = pytest.mark.long

WAIT_SECONDS = 120.0


def test_approved_rollout_outlives_its_command_and_the_leader(
    new_cluster: ClusterMaker, tmp_path: Path
) -> None:
    cluster = new_cluster()
    leader, endpoints = cluster.leader(), ",".join(cluster.urls)
    source = tmp_path / "shop.yaml"

    def login(user: str) -> dict[str, str]:
        return {"KVSTORE_ENDPOINTS": endpoints} | (
            {"KVSTORE_USER": f"{user}:sesame"} if user else {}
        )

    def run(user: str, command: str, code: int = 0) -> str:
        done = kvstore(*command.split(), environ=login(user))
        assert done.returncode == code, done
        return (done.stdout + done.stderr).decode()

    def background(user: str, command: str) -> Foreground:
        log = tmp_path / f"{user}.log"
        program = Foreground(command.split(), log, environ=login(user))
        stack.callback(program.discard)
        return program

    def wait_status(text: str) -> None:
        wait_for(text, lambda: text in run("bob", "rollout status shop/") or None, WAIT_SECONDS)

    run("", "put shop/rps 1")
    run("", "role add shop")
    run("", "role grant-permission shop readwrite shop/ --prefix")
    for user, role in (("alice", "shop"), ("bob", "shop"), ("root", "root")):
        run("", f"user add {user}:sesame")
        run("", f"user grant-role {user} {role}")
    run("", "auth enable")
    run("root", "policy set shop/ --require-approval")

    with contextlib.ExitStack() as stack:
        background("root", "run --prefix shop/ --instance web -- sleep 600")
        wait_status("applied revision")
        source.write_text("prefix: shop/\nkeys:\n  rps: '2'\n")
        assert "cannot be used" in run("alice", f"rollout {source} --detach --check true", 2)
        command = background("alice", f"rollout {source} --bake 0 --check false")
        wait_for(
            "the start", lambda: "waiting for approval" in command.output() or None, WAIT_SECONDS
        )
        run("bob", "rollout approve --yes shop/")
        assert command.process.wait(WAIT_SECONDS) == 1
        assert "the check exited with status 1" in command.output()

        assert "rollout approve shop/" in run(
            "alice", f"rollout {source} --bake 5s --detach -m why"
        )
        assert "a different user" in run("alice", "rollout approve --yes shop/", 1)
        review = run("bob", "rollout approve shop/", 1)
        assert "changed shop/rps\n-1\n+2\n" in review
        (digest,) = re.findall(r"--digest (\w+)", review)
        run("bob", f"rollout approve shop/ --digest {digest}")
        wait_status("(canary)")
        leader.kill()
        endpoints = ",".join(url for url in cluster.urls if url != leader.client_url)
        wait_status("was committed")
    assert re.search(r"alice.*why", run("bob", "history shop/rps"), re.DOTALL)
