"""The steps that ``undo`` and ``promote`` share: show a plan, and then write it or roll it out."""

import sys
from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.plan import Plan
from kvstore.cli.common.commit import ADD_ROLLOUT, Committer
from kvstore.cli.common.global_options import current_options
from kvstore.cli.common.plan_output import show_json, show_outcome, show_plan
from kvstore.cli.gitops.common import kept_fixes
from kvstore.cli.rollout.command import roll_out
from kvstore.cli.rollout.options import wants_rollout
from kvstore.client import Client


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
        self._committer = Committer(client, ADD_ROLLOUT)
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
            return roll_out(self._client, plan._replace(prefix=plan.rollout_prefix), self._options)
        if plan.changes and not self._options["dry_run"]:
            if asks:
                self._committer.confirm(self.preview, plan.counts())
            elif request.promote:
                revision = self._committer.write_previewed(self.preview)
            if revision is None:
                revision = self._send(replace(request, planned=self.preview.planned())).revision
        if self._as_json:
            fixes = [each.key for each in plan.notices if each.kind == t.NoticeKind.KEPT_FIX]
            keys_only = self._options["keys_only"]
            show_json(plan, keys_only=keys_only, **kept_fixes(fixes), new_revision=revision)
        else:
            show_outcome(plan, revision)
        return 0

    def _send(self, request: t.ChangeRequest) -> t.ChangeResponse:
        return self._committer.send_with_notices(replace(request, force=self._options["force"]))
