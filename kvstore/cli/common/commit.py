"""Confirms a change that a command has previewed, and reports the progress of a large one."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final

import click

from kvstore import types as t
from kvstore.changes.client import Progress, RejectedError, run_change, write_previewed
from kvstore.client import Client
from kvstore.errors import ErrorKind, KvError
from kvstore.tools.common.retry import print_status, with_retries
from kvstore.tools.gitops.undo import undo_advice

RETRY_TIMEOUT_SECONDS: Final = 30.0
"""How long to retry a call while no member responds."""
ADD_ROLLOUT: Final = "add --rollout to this command"
"""The advice of a command that can roll its change out itself."""


class Committer:
    """Sends one command's previews and commits.

    Attributes:
        undo: The advice that was printed, if the change could take several revisions.
    """

    def __init__(self, client: Client, rollout_advice: str = "") -> None:
        self._client = client
        self._rollout_advice = rollout_advice
        self._retry = partial(with_retries, seconds=RETRY_TIMEOUT_SECONDS)
        self._prefix = b""
        """The target of a previewed promotion, whose request may name a service instead."""
        self._shown: set[str] = set()
        self._progress = 0, 0
        self.undo = ""

    def send(self, request: t.ChangeRequest) -> t.ChangeResponse:
        """Run a request. Raises as ``run_change`` does, and says how much was written."""
        with self._reporting(self._prefix or request.prefix) as progress:
            response = run_change(
                self._client.transport,
                request,
                retry=self._retry,
                progress=progress,
                rollout_advice=self._rollout_advice,
            )
        self._prefix = response.prefix if request.promote else b""
        return response

    def write_previewed(self, preview: t.ChangeResponse) -> int | None:
        """Call ``write_previewed``, and say how much was written if it fails."""
        with self._reporting(preview.prefix) as progress:
            return write_previewed(self._client.transport, preview, self._retry, progress)

    @contextmanager
    def _reporting(self, prefix: bytes) -> Iterator[Progress]:
        """Follow the transactions of a change, and say how many were written if it fails."""
        try:
            yield partial(self._on_progress, prefix)
        except (KvError, KeyboardInterrupt) as error:
            done, total = self._progress
            is_told = isinstance(error, KvError) and ErrorKind.KEYS_CHANGED.matches(error)
            if total > 1 and not is_told:
                applied = f"{done} of {total} transactions were applied"
                print_status(f"{applied}; run the command again to finish")
            raise

    def send_with_notices(self, request: t.ChangeRequest) -> t.ChangeResponse:
        """Run a request, and print its notices even if it is rejected."""
        try:
            response = self.send(request)
        except RejectedError as error:
            self.show_notices(error.response)
            raise
        if response.restored_revision:
            print_status(f"reverting to revision {response.restored_revision}")
        self.show_notices(response)
        return response

    def show_notices(self, response: t.ChangeResponse) -> None:
        """Print the notices that an earlier response did not have."""
        lines = list(map(str, response.notices))
        if response.transactions > 1:
            lines.append(
                f"using {response.transactions} transactions to stay within the server's limits; "
                "if interrupted, run the command again to finish"
            )
        for line in lines:
            if line not in self._shown:
                self._shown.add(line)
                print_status(line)

    def confirm(self, preview: t.ChangeResponse, summary: str) -> None:
        """Ask whether to make a change, and exit if the user declines."""
        count, url = preview.transactions, self._client.transport.endpoints[0].url
        parts = f"{count} transactions" if count > 1 else "one transaction"
        if not click.confirm(f"{summary} at {url}, in {parts}: apply?", err=True):
            print("nothing was written")
            raise click.exceptions.Exit(1)

    def _on_progress(self, prefix: bytes, done: int, total: int) -> None:
        self._progress = done, total
        if not done:
            self.show_notices(t.ChangeResponse(transactions=total))
            self.undo = undo_advice(self._client, prefix)
            print_status(self.undo)
