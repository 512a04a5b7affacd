"""Runs the steps under traffic. ``test_week.py`` starts it in namespaces of its own."""

import os
import runpy
import subprocess
import sys
import traceback
from pathlib import Path

from tests.e2e.drills.machine import ROOT
from tests.e2e.init_site import repeating
from tests.e2e.week.steps import STEPS
from tests.e2e.week.team import Team


def run_week(team: Team, release: tuple[int, ...]) -> list[str]:
    """Run every step that a release supports, even after a failure, and return the failures."""
    failures = []
    with repeating(team.traffic.send_burst):
        for step in (each for each in STEPS if each.since <= release):
            name = step.run.__name__
            sys.stdout.write(f"=== {name}, after {len(team.traffic.failures)} failed requests\n")
            try:
                step.run(team)
            except (AssertionError, LookupError, ValueError) as error:
                traceback.print_exc(file=sys.stdout)
                failures.append(f"{name}: {error}")
    sys.stdout.write(
        f"=== {len(team.traffic.failures)} of {team.traffic.requests} requests failed\n"
    )
    assert team.traffic.requests, "there was no traffic"
    return failures + team.traffic.failures


def main(directory: str, source: str) -> None:
    """Run the version in a source tree. Its processes and volumes end with the namespaces."""
    assert os.getpid() == 1, "this needs namespaces of its own: run test_week.py"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    os.environ.pop("KVSTORE_ENDPOINT_ORDER", None)
    os.environ.update(PYTHONPATH=source, no_proxy="*")
    version = runpy.run_path(f"{source}/kvstore/version.py")["KVSTORE_VERSION"]
    release = tuple(map(int, version.split(".")[:2]))
    if Path(source) == ROOT:  # Its version number rises only with the release.
        release = max(step.since for step in STEPS)
    team = Team(Path(directory))
    try:
        team.start(Path(source))
        failures = run_week(team, release)
        assert not failures, "\n".join(failures)
    except BaseException:
        logs = {name: each.journal() for name, each in team.site.machines.items()}
        for name, log in (logs | {name: it.log() for name, it in team.programs.items()}).items():
            sys.stdout.write(f"--- {name}\n{log}\n")
        raise


if __name__ == "__main__":
    main(*sys.argv[1:])
