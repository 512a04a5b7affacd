"""Reports files that a long-running client command would reject at its next start."""

import logging
import threading

import click

from kvstore.shared.runtime import file_checks
from kvstore.shared.runtime.file_checks import FileCheck

log = logging.getLogger("kvstore.client")


def watch_files(*checks: FileCheck) -> None:
    """Run the checks periodically until the command ends, and log their errors."""
    ended = threading.Event()

    def run() -> None:
        errors: tuple[str, ...] = ()
        while not ended.wait(file_checks.CHECK_SECONDS):
            before, errors = errors, file_checks.errors_of(checks)
            file_checks.log_changes(log, before, errors)

    click.get_current_context().call_on_close(ended.set)
    threading.Thread(target=run, name="files", daemon=True).start()
