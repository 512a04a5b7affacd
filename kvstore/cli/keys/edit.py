"""``kvstore edit``: edit a value without overwriting concurrent changes."""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

import click

from kvstore.changes.policies import Policies
from kvstore.cli.common.changing import (
    batch_change,
    force_option,
    make_change,
    unmask_option,
)
from kvstore.cli.common.diff import is_text
from kvstore.cli.common.escaping import escape_bytes, write_lines
from kvstore.cli.common.global_options import ClientCommand, client_command, current_options
from kvstore.cli.common.message import message_option
from kvstore.cli.common.param_types import encoded, reveal_option
from kvstore.cli.keys.compare_and_swap import Saved, save
from kvstore.cli.keys.edit_session import (
    EditSession,
    confirm_retry,
    edit_until,
    report,
    report_unchanged,
)
from kvstore.cli.keys.editor import Draft
from kvstore.cli.rollout.options import optional_rollout
from kvstore.client import Client, Item, Store, op
from kvstore.client.lowlevel import run
from kvstore.errors import KvError
from kvstore.types import BatchRequest
from kvstore.util.quoting import escape_line
lazy from kvstore.changes.checks.table import is_correctable
lazy from kvstore.cli.keys.edit_prefix import PrefixEditing
lazy from kvstore.cli.rollout.command import roll_out
lazy from kvstore.cli.rollout.single_key import roll_out_key

_HEX_LINE_BYTES: Final = 16


@click.command(cls=ClientCommand, forms=("simple",))
@click.argument("key")
@click.option("--prefix", is_flag=True, help="Edit all keys under KEY as one YAML file.")
@force_option
@unmask_option
@message_option
@reveal_option
@optional_rollout
@client_command
def edit(client: Client, **options: Any) -> None:
    """Edit the value of KEY, or a whole prefix, in an editor.

    Uses VISUAL, EDITOR or vi. If KEY changes while you edit, nothing is overwritten: you see both
    changes and can edit a merged version. The key keeps its lease, and is created if it does not
    exist. An unchanged value is not written. If a policy requires a message and -m is missing, you
    are asked for one.

    If KEY ends with a slash, or with --prefix, you edit the keys under it as one document: values
    have their YAML types, secrets are masked, and all changes are saved in one revision. A file
    that is stored whole opens as it is. With --hex, edit a key's bytes in hexadecimal.
    """
    store, key = Store(client.transport), encoded(options["key"])
    flags = {name: options[name] for name in ("reveal", "force", "unmask")}
    if options["prefix"] or _is_document(store, key):
        start_plan = partial(roll_out, client, options=options) if options["rollout"] else None
        PrefixEditing(client, key, **flags, roll_out=start_plan).run()
    else:
        start_key = partial(roll_out_key, client, options, key) if options["rollout"] else None
        Editing(store, key, as_hex=current_options().hex, **flags, roll_out=start_key).run()


def _is_document(store: Store, key: bytes) -> bool:
    """Check whether a name means the keys under it, rather than a file that is stored whole."""
    return key.endswith(b"/") and not _value(store.get(key))


class Editing:
    """An editing session for one key, optionally in hexadecimal.

    If ``roll_out`` is given, it receives the stored item and the new value instead of the store.
    """

    def __init__(
        self,
        store: Store,
        key: bytes,
        *,
        as_hex: bool,
        reveal: bool = False,
        force: bool = False,
        unmask: bool = False,
        roll_out: Callable[[Item | None, bytes], None] | None = None,
    ) -> None:
        self._roll_out = roll_out
        self._store = store
        self._key = key
        self._name = escape_bytes(key)
        self._as_hex = as_hex
        self._item = store.get(key)
        self._reveal = reveal
        self._force = force
        self._unmask = unmask
        self._session = EditSession(self._name)

    def run(self) -> None:
        """Edit until the value is stored or left unchanged.

        Raises:
            click.ClickException: Nothing was written. The edit is kept in a file.
            KvError: The store rejected the write.
        """
        if self._item is None:
            report(f"{self._name} is a new key")
        text = self._text_of(_value(self._item))
        edit_until(self._is_done, self._key.decode(errors="replace").rpartition("/")[2], text)

    def _is_done(self, draft: Draft) -> bool:
        """Run the editor once and store the result. Return False to edit again."""
        seconds = draft.edit()
        try:
            value = self._value_of(draft.read())
        except ValueError as error:
            confirm_retry(str(error))
            return False
        if value == _value(self._item):
            report_unchanged(seconds)
            return True
        if self._roll_out is not None:
            self._roll_out(self._item, value)
            return True
        batch = BatchRequest(success=[op.put(self._key, value)])
        try:
            check = batch_change(batch, force=self._force, unmask=self._unmask, dry_run=True)
            make_change(self._store.transport, check)
            revision, newer = self._session.with_message(partial(self._save, value))
        except KvError as error:
            if not is_correctable(error):
                raise
            confirm_retry(escape_line(error.message))
            return False
        if newer is not None and newer.value == value:
            report(f"{self._name} was already set to this value at revision {newer.revision}")
            report("nothing to do")
            return True
        if revision:
            what = "changed" if self._item is not None else "created"
            write_lines(f"{self._name} {what}, at revision {revision}")
            return True
        self._show_both(value, newer)
        confirm_retry("the newer value was kept")
        draft.write(self._merged(value, newer))
        self._item = newer
        return False

    def _save(self, value: bytes) -> Saved:
        """Store a value, unless the key's value changed during the edit."""
        change = partial(batch_change, force=self._force, unmask=self._unmask)
        while True:
            saved = save(self._store, self._key, value, self._item, change)
            old, newer = self._item, saved.newer
            if newer is None or old is None or newer.value != old.value:
                return saved
            # The key was rewritten with the same value, so nothing would be lost.
            self._item = newer

    def _show_both(self, value: bytes, newer: Item | None) -> None:
        what = f"changed at revision {newer.revision}" if newer is not None else "deleted"
        old = self._item.value if self._item is not None else None
        masked = not self._reveal and run(
            Policies.read(self._store.transport.invoke, self._key)
        ).is_secret(self._key)
        theirs = newer.value if newer is not None else None
        self._session.show_conflict(what, old, value, theirs, masked=masked, reveal=self._reveal)

    def _merged(self, value: bytes, newer: Item | None) -> bytes:
        yours = self._text_of(value)
        if newer is None:
            return yours
        old = self._text_of(_value(self._item))
        return self._session.merged(old, yours, self._text_of(newer.value))

    def _text_of(self, value: bytes) -> bytes:
        """Convert a value to its editable form.

        Raises:
            click.ClickException: The value is binary, and --hex is not set.
        """
        if self._as_hex:
            starts = range(0, len(value), _HEX_LINE_BYTES)
            return b"".join(
                b"%s\n" % value[start : start + _HEX_LINE_BYTES].hex(" ").encode()
                for start in starts
            )
        if not is_text(value):
            raise click.ClickException(
                f"{self._name} is binary: edit it with --hex, or copy it with "
                "'kvstore get KEY --print-value-only'"
            )
        return value

    def _value_of(self, text: bytes) -> bytes:
        """Convert the edited text back to a value.

        Raises:
            ValueError: The text is invalid or has conflict markers.
        """
        self._session.check_resolved(text)
        if self._as_hex:
            return _bytes_of(text)
        if not is_text(text):
            raise ValueError("the text is not UTF-8: use 'kvstore put KEY < FILE' for binary data")
        if text.endswith(b"\n") and not _value(self._item).endswith(b"\n"):
            # Editors add a final newline, which most values do not have.
            return text[:-2] if text.endswith(b"\r\n") else text[:-1]
        return text


def _value(item: Item | None) -> bytes:
    return item.value if item is not None else b""


def _bytes_of(text: bytes) -> bytes:
    data = b""
    for number, line in enumerate(text.split(b"\n"), start=1):
        try:
            data += bytes.fromhex(line.decode())
        except ValueError:
            raise ValueError(f"line {number} is not valid hexadecimal") from None
    return data
