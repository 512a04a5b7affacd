"""``kvstore edit --prefix``: edit a prefix as one YAML file, as the console does."""

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

import click

from kvstore import types as t
from kvstore.changes.client import run_change
from kvstore.changes.plan import Plan
from kvstore.changes.policies import Policies
from kvstore.changes.tags import state_tag
from kvstore.cli.common.escaping import escape_bytes, escape_text, write_lines
from kvstore.cli.common.global_options import current_options
from kvstore.cli.common.plan_output import show_plan
from kvstore.cli.keys.edit_session import (
    EditSession,
    confirm_retry,
    edit_until,
    report,
    report_unchanged,
)
from kvstore.cli.keys.editor import Draft
from kvstore.client import Client, Store
from kvstore.client.lowlevel import run
from kvstore.documents.keys import completed_prefix
from kvstore.documents.planning.kept_secrets import kept_notices
from kvstore.documents.planning.listing import Listing
from kvstore.errors import ConfigError, ErrorKind, KvError
from kvstore.tools.gitops.document_file import document_text
from kvstore.tools.gitops.past import read_listing
from kvstore.util.text_encoding import decode_text
lazy from kvstore.changes.checks.table import is_correctable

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
        force: bool = False,
        unmask: bool = False,
        roll_out: Callable[[Plan], object] | None = None,
    ) -> None:
        if current_options().hex or reveal:
            raise click.UsageError("--hex and --reveal apply to a single key, and not to a prefix")
        if not prefix:
            raise click.UsageError("the prefix must not be empty; use one such as config/shop/")
        self._client = client
        self._store = Store(client.transport)
        self._prefix = completed_prefix(prefix)
        self._roll_out = roll_out
        self._force = force
        self._unmask = unmask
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
        except KvError as error:
            if not is_correctable(error):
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
            try:
                self._write(text, state_tag(stored.listing))
            except KvError as error:
                if not ErrorKind.PRECONDITION_FAILED.matches(error):
                    raise
                stored = self._read()
            else:
                return None
        raise click.ClickException("nothing was written: there are too many other writes; retry")

    def _write(self, text: bytes, tag: str) -> None:
        is_rollout = self._roll_out is not None
        request = t.ChangeRequest(
            self._prefix,
            t.DocumentSource(text, "yaml", stored=True),
            dry_run=is_rollout,
            for_rollout=is_rollout,
            force=self._force,
            unmask=self._unmask,
            if_match=[tag],
        )
        response = run_change(self._client.transport, request)
        plan = Plan.of_response(response)
        if not plan.changes:
            report(*map(str, kept_notices(plan.kept_secrets, plan.policies)))
            report("no value has changed; nothing was written")
            return
        show_plan(plan, keys_only=False)
        report(*map(str, plan.notices))
        if self._roll_out is not None:
            self._roll_out(plan)
        else:
            write_lines(f"{plan.counts()}, revision {response.revision}")
