"""The ``--check`` command of a rollout, run without blocking the driver."""

import os
import subprocess
import sys
from collections.abc import Sequence
from itertools import accumulate
from typing import Final

import kvstore.types as t
from kvstore.rollouts.session import Check
from kvstore.shared.runtime.portable import kill_group
from kvstore.tools.common.retry import print_status

VARIABLE_BYTES_MAX: Final = 100_000
"""Linux cannot start a program with an environment variable of more than 128 KiB."""


class ShellCheck(Check):
    """A shell command that passes if it exits with status 0. Its output goes to standard error."""

    def __init__(self, command: str) -> None:
        self._command = command
        self._process: subprocess.Popen[bytes] | None = None

    def start(self, canaries: Sequence[t.InstanceReport]) -> None:
        """Start the command in its own process group, with the canaries in its environment."""
        self._process = subprocess.Popen(  # noqa: S602  # the user's own command line
            self._command,
            shell=True,
            env=os.environ | _variables(canaries),
            stdin=subprocess.DEVNULL,
            stdout=sys.__stderr__,
            process_group=0,
        )

    def poll(self) -> str | None:
        """Return None while it runs, an empty string if it passed, or how it failed."""
        assert self._process is not None, "the check was not started"
        status = self._process.poll()
        if status is None:
            return None
        if status < 0:
            return f"was killed by signal {-status}"
        return f"exited with status {status}" if status else ""

    def stop(self) -> None:
        """Kill the command and its children, if it is still running."""
        process, self._process = self._process, None
        if process is not None and process.poll() is None:
            kill_group(process)


def _variables(canaries: Sequence[t.InstanceReport]) -> dict[str, str]:
    sizes = (max(len(each.name.encode()), len(each.address)) + 1 for each in reversed(canaries))
    count = sum(total <= VARIABLE_BYTES_MAX for total in accumulate(sizes))
    if count < len(canaries):
        print_status(f"warning: the check gets only the newest {count} of {len(canaries)} canaries")
    newest = canaries[len(canaries) - count :]
    return {
        "KVSTORE_CANARIES": "\n".join(each.name for each in newest),
        "KVSTORE_CANARY_ADDRESSES": "\n".join(each.address or "-" for each in newest),
    }
