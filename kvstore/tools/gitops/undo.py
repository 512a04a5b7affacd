"""Advice for undoing a command that writes several revisions."""

from kvstore.client import Client
from kvstore.documents.keys import completed_prefix
from kvstore.errors import KvError
from kvstore.types import PrefixStateRequest, calls
from kvstore.util import quoting
from kvstore.util.quoting import escape_bytes


def undo_advice(
    client: Client, prefix: bytes, *, names_cluster: bool = False, is_literal: bool = False
) -> str:
    """Explain how to return a prefix to its current state. Call this before the first write.

    A command that uses two clusters sets ``names_cluster``, because the user's default may be the
    source, where the undo would delete the originals. One that takes ``node`` to cover ``node1``
    sets ``is_literal``, because a revert takes it as the folder ``node/``.
    """
    try:
        state = client.call(calls.PREFIX_STATE, PrefixStateRequest(prefix, limit=1))
    except KvError as error:
        # For example, etcd, or a user who may only write.
        return (
            f"this writes several revisions, and cannot read their history ({error.message}); "
            "to undo all of it, restore an earlier export or backup"
        )
    name = quoting.command(prefix)
    keys = f"--prefix {name}" if prefix else "--all"
    # A revert rejects a past without keys.
    command = f"revert {keys} --to {state.revision}" if state.keys else f"del {keys}"
    if names_cluster:
        urls = ",".join(endpoint.url for endpoint in client.transport.endpoints)
        command += f" --endpoints={quoting.command(urls)}"
    if is_literal and state.keys and (folder := completed_prefix(prefix)) != prefix:
        return (
            "only an earlier export or backup undoes this whole run; to undo it, and any later "
            f"change, under {escape_bytes(folder)} alone: kvstore {command}"
        )
    force = " (a large undo needs --force if the keys have a known reader)" if state.keys else ""
    return (
        f"to undo this whole run, and any later change under the prefix{force}: kvstore {command}"
    )
