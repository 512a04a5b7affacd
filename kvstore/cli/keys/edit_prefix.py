"""``kvstore edit --prefix``: edit a prefix as one YAML file, as the console does."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

import click

from kvstore import types as t
from kvstore.changes.consequences import KeyChanges, Reader, notes_for
from kvstore.changes.plan import Plan
from kvstore.changes.policies import Policies
from kvstore.changes.rollouts import PrefixActivity
from kvstore.cli.common.consequences import print_warnings
from kvstore.cli.common.escaping import escape_bytes, escape_text, write_lines
from kvstore.cli.common.global_options import current_options
from kvstore.cli.keys.edit_session import (
    EditSession,
    confirm_retry,
    edit_until,
    report,
    report_unchanged,
)
from kvstore.cli.keys.editor import Draft
from kvstore.cli.keys.plan_output import show_plan
from kvstore.client import Client, Store
from kvstore.client.lowlevel import run
from kvstore.documents.editing.body import parse_body
from kvstore.documents.keys import completed_prefix
from kvstore.documents.parsing.nested import FormatError
from kvstore.documents.planning.listing import Listing
from kvstore.errors import Code, ConfigError, ErrorKind, KvError
from kvstore.member.rpc.documents.write_plan import WritePlan, plan_write, state_tag
from kvstore.tools.gitops.document_file import document_text
from kvstore.tools.gitops.past import read_listing
from kvstore.tools.gitops.plan import consequences_of
from kvstore.types import calls
from kvstore.util.text_encoding import decode_text

ATTEMPTS_MAX: Final = 8
"""How often to save again after concurrent writes that do not show in the text."""


class _Stored(NamedTuple):
    listing: Listing
    policies: Policies
    text: bytes


class PrefixEditing:
    """An editing session for a prefix. If ``roll_out`` is given, it receives the changes."""

    def __init__(
        self,
        client: Client,
        prefix: bytes,
        *,
        reveal: bool,
        roll_out: Callable[[Plan], object] | None = None,
    ) -> None:
        if current_options().hex or reveal:
            raise click.UsageError("--hex and --reveal apply to a single key: omit --prefix")
        if not prefix:
            raise click.UsageError("the prefix must not be empty; use one such as config/shop/")
        self._client = client
        self._store = Store(client.transport)
        self._prefix = completed_prefix(prefix)
        self._roll_out = roll_out
        self._session = EditSession(escape_bytes(self._prefix))
        self._base = self._read().text
        """The stored text on which the draft is based."""

    def run(self) -> None:
        """Edit until the document is stored or left unchanged. Raises as ``Editing.run`` does."""
        if not self._base:
            report(f"{escape_bytes(self._prefix)} is a new document")
        name = self._prefix.decode(errors="replace").rstrip("/").rpartition("/")[2]
        edit_until(self._is_done, f"{name}.yaml", self._base)

    def _read(self) -> _Stored:
        listing = read_listing(self._store, self._prefix)
        policies = run(Policies.read(self._client.transport.invoke, self._prefix))
        text = document_text(self._prefix, listing, policies)
        # Nothing can be appended to {}.
        return _Stored(listing, policies, b"" if text.strip() == b"{}" else text)

    def _is_done(self, draft: Draft) -> bool:
        """Run the editor once and store the result. Return False to edit again."""
        seconds = draft.edit()
        try:
            text = decode_text(draft.read(), "the text").replace("\r\n", "\n").encode()
            if text == self._base:
                report_unchanged(seconds)
                return True
            self._session.check_resolved(text)
            newer = self._session.with_message(partial(self._save, text))
        except FormatError as error:
            problem = f"line {error.line}: {error}" if error.line else str(error)
        except KvError as error:
            if not ErrorKind.POLICY_VIOLATION.matches(error):
                raise
            problem = error.message
        except (ConfigError, ValueError) as error:
            problem = str(error)
        else:
            if newer is not None:
                self._merge(draft, text, newer)
            return newer is None
        confirm_retry(escape_text(problem))
        return False

    def _merge(self, draft: Draft, text: bytes, newer: bytes) -> None:
        self._session.show_conflict("changed", self._base, text, newer, masked=False)
        confirm_retry("the newer document was kept")
        draft.write(self._session.merged(self._base, text, newer))
        self._base = newer

    def _save(self, text: bytes) -> bytes | None:
        """Store the text, or return the stored one if that has changed during the edit."""
        stored = self._read()
        for _ in range(ATTEMPTS_MAX):
            if stored.text != self._base:
                return stored.text
            tag = state_tag(stored.listing)
            request = t.ConfigApplyRequest(self._prefix, text, "yaml", stored=True, if_match=[tag])
            try:
                self._write(request, self._plan(request, stored))
            except KvError as error:
                if error.code is not Code.FAILED_PRECONDITION or self._roll_out is not None:
                    raise
                stored = self._read()
                if state_tag(stored.listing) == tag:
                    raise
            else:
                return None
        raise click.ClickException("nothing was written: there are too many other writes; retry")

    def _plan(self, request: t.ConfigApplyRequest, stored: _Stored) -> WritePlan:
        """Plan as a member does, to show the changes or roll them out."""
        body = parse_body(request.document, request.format)
        activity = run(PrefixActivity.read(self._client.transport.invoke, self._prefix))
        return plan_write(request, body, stored.listing, stored.policies, activity, lambda _: False)

    def _write(self, request: t.ConfigApplyRequest, write: WritePlan) -> None:
        plan = write.plan
        if not plan.changes:
            report("no value has changed; nothing was written")
        elif self._roll_out is not None:
            show_plan(plan, keys_only=False)
            print_warnings(write.response.warnings)
            report(*consequences_of(self._store, plan.value_changes))
            self._roll_out(plan)
        else:
            # The member's response has only the warnings.
            changes = KeyChanges.of_plan(plan.value_changes)
            reader = Reader.of(self._client.transport)
            notes = [each.text for each in run(notes_for(reader, changes))]
            response = self._client.call(calls.CONFIG_APPLY, request)
            # The member skips the types and positions that the user may not write.
            written = {change.key for change in response.changes}
            plan = plan._replace(changes=[each for each in plan.changes if each.key in written])
            show_plan(plan, keys_only=False)
            print_warnings(list(map(escape_text, response.warnings)))
            report(*(f"note: {each}" for each in notes))
            write_lines(f"{plan.counts() or 'nothing changed'}, revision {response.revision}")
