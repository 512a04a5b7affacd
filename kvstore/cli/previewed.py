"""The steps that ``undo`` and ``promote`` share: show a plan, and then write it or roll it out."""

import sys
from collections.abc import Mapping
from typing import Any, Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.client import RejectedError
from kvstore.changes.plan import Plan
from kvstore.cli.common.commit import Committer
from kvstore.cli.common.global_options import current_options
from kvstore.cli.keys.plan_output import show_json, show_plan
from kvstore.cli.rollout.command import roll_out
from kvstore.cli.rollout.options import wants_rollout
from kvstore.client import Client
from kvstore.util.prefixes import common_folder, common_prefix

_ROLLOUT_ADVICE: Final = "add --rollout to this command"


class PreviewedChange:
    """A change whose plan has been printed. Creating it makes the dry run.

    Attributes:
        preview: The result of the dry run.
    """

    def __init__(
        self, client: Client, request: t.ChangeRequest, options: Mapping[str, Any]
    ) -> None:
        self._client = client
        self._options = options
        self._committer = Committer(client, _ROLLOUT_ADVICE)
        self._is_rollout = wants_rollout()
        self._as_json = current_options().write_out == "json"
        self.preview = self._send(replace(request, dry_run=True, for_rollout=self._is_rollout))
        self._plan = Plan.of_response(self.preview)
        if not self._as_json:
            show_plan(self._plan, keys_only=options["keys_only"])
            sys.stdout.flush()

    def make(self, request: t.ChangeRequest, *, asks: bool) -> int:
        """Make the change, unless its keys have changed, and return the exit code.

        Args:
            request: A request whose source cannot differ from the one that was shown.
            asks: Whether a direct write needs confirmation.
        """
        plan, revision = self._plan, None
        if plan.changes and self._is_rollout:
            keys = [each.key for each in plan.changes]
            folder = plan.prefix or common_folder(keys) or common_prefix(keys)
            return roll_out(self._client, plan._replace(prefix=folder), self._options)
        if plan.changes and not self._options["dry_run"]:
            if asks:
                self._committer.confirm(self.preview, plan.counts())
            revision = self._send(replace(request, planned=self.preview.planned())).revision
        if self._as_json:
            show_json(plan, keys_only=self._options["keys_only"], new_revision=revision)
        elif not plan.changes:
            print("nothing to change")
        elif revision is None:
            print(f"dry run: {plan.counts()}")
        else:
            print(f"{plan.counts()}, revision {revision}")
        return 0

    def _send(self, request: t.ChangeRequest) -> t.ChangeResponse:
        """Run a request, and print its notices even if it is rejected."""
        try:
            response = self._committer.send(replace(request, force=self._options["force"]))
        except RejectedError as error:
            self._committer.show_notices(error.response)
            raise
        self._committer.show_notices(response)
        return response
