"""Start a node, fuzz its API and report schema violations: ``python -m tests.fuzz``."""

import argparse
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.e2e.cluster import Cluster

OPTIONS = (
    "--checks=status_code_conformance,content_type_conformance,matches_openapi_document",
    "--phases=fuzzing",
    "--request-timeout=15",
    "--continue-on-failure",
    "--warnings=off",
)
HOOKS = {"SCHEMATHESIS_HOOKS": "tests.fuzz.checks"}


def main() -> int:
    """Return 0 if every response conforms, or 1 if any does not or the node failed."""
    parser = argparse.ArgumentParser(prog="python -m tests.fuzz", description=__doc__)
    parser.add_argument(
        "--seconds", type=int, default=120, help="run time in seconds (default: 120)"
    )
    parser.add_argument("--seed", type=int, default=1, help="random seed (default: 1)")
    given = parser.parse_args()
    failed = False
    with tempfile.TemporaryDirectory() as directory:
        # The fuzzer tries thousands of passwords, so slow hashing would dominate the run.
        cluster = Cluster(Path(directory), size=1, flags=["--bcrypt-cost=4"])
        (member,) = cluster.members
        command = [sys.executable, "-m", "schemathesis.cli", "run", f"--seed={given.seed}"]
        command += [*OPTIONS, f"{member.client_url}/openapi.json"]
        try:
            cluster.start()
            # Fuzz membership last: adding a member that never starts loses the quorum.
            for chosen, share in (("exclude", 0.9), ("include", 0.1)):
                time = f"--max-time={max(round(given.seconds * share), 1)}"
                paths = f"--{chosen}-path-regex=/cluster/"
                done = subprocess.run([*command, time, paths], env=os.environ | HOOKS, check=False)
                failed |= done.returncode != 0
            if not member.is_running:
                sys.stdout.write(f"the node exited:\n{member.log()}\n")
                failed = True
        finally:
            cluster.close()
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
