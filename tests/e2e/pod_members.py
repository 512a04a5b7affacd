"""Helpers for the members that run in pods."""

import json
from functools import partial
from typing import Any

from tests.e2e.pods import Namespace, Pod
from tests.e2e.processes import wait_for

SECONDS = 60.0


def log_in_as_root(space: Namespace) -> None:
    """Make the commands in the members' pods run as root."""
    for pod in space.members:
        pod.environ["KVSTORE_USER"] = f"root:{space.secrets['kvstore-root']}"
        wait_for("root can log in", partial(succeeds, pod, "kvstore", "user", "list"), SECONDS)


def members_of(pod: Pod) -> dict[str, dict[str, Any]]:
    """Return the cluster's members by name."""
    listed = json.loads(pod.execute("kvstore", "member", "list", "-w", "json"))
    return {member.get("name", ""): member for member in listed["members"]}


def voters(pod: Pod) -> set[str]:
    return {name for name, member in members_of(pod).items() if not member.get("isLearner")}


def succeeds(pod: Pod, *command: str) -> bool:
    try:
        pod.execute(*command)
    except AssertionError:
        return False
    return True


def end(pods: list[Pod]) -> None:
    """Shut down all pods gracefully."""
    for pod in pods:
        pod.delete()
