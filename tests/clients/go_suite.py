"""Tests of etcd's Go client against a three-node cluster and etcd: ``make client-go``."""

import subprocess
from pathlib import Path
from typing import Final

STEPS: Final = 14
CLIENT_SECONDS: Final = 300


def test_go_client_puts_gets_watches_locks_and_elections(urls: str, go_programs: Path) -> None:
    addresses = urls.replace("http://", "")
    command = [str(go_programs / "client"), addresses]
    done = subprocess.run(command, capture_output=True, timeout=CLIENT_SECONDS, check=False)
    assert done.returncode == 0, done.stderr
    assert len(done.stdout.splitlines()) == STEPS
