"""Rejects a secret inside a list or a whole file that is not masked, whichever comes first."""

from collections.abc import Hashable, Sequence
from functools import partial

from kvstore import types as t
from kvstore.documents.embedded_secrets import embedded_secrets, may_hold, possible_holders
from kvstore.documents.hints import Hint
from kvstore.errors import ErrorKind
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.checks.writes import Writes
from kvstore.member.rpc.prefix_reads import range_of
from kvstore.schemas.checker import PREFIX_SECONDS, Checker, key_text
from kvstore.schemas.time_limit import TimeLimit, TimeLimitExceeded
from kvstore.store.mvcc.store import Store
from kvstore.store.mvcc.value_types import current_hint
from kvstore.util.quoting import NAMES_MAX, escape_text
lazy from kvstore.changes.unmasked import masking_advice


async def check_secret_policy(
    store: Store, checker: Checker, client: Hashable, prefix: bytes
) -> None:
    """Check that a new secret policy does not name a part of a stored, unmasked value.

    Raises:
        KvError: INVALID_POLICY, which names the key that holds the value.
    """
    for key in possible_holders(prefix):
        record = store.get(key)
        if record is None or not _may_expose(store, key, record.value, current_hint(store, key)):
            continue
        if problem := await _problem(checker, client, t.PutRequest(key, record.value), [prefix]):
            raise ErrorKind.INVALID_POLICY.detailed(problem).advise(
                ". If that value is no secret, pass --force"
            )


async def find_holders(backend: Backend, checker: Checker, writes: Writes) -> list[t.Notice]:
    """Find each put that adds a value for a secret policy to a key that is not masked."""
    store, client = backend.machine.store, (writes.identity.user, writes.caller.address)
    hints, may_read = writes.hints, writes.may_read
    findings: list[t.Notice] = []
    for put in writes.puts if store.policies.secrets else ():
        prefixes = secrets_inside(store, put.key)
        if not prefixes or not _may_expose(store, put.key, put.value, hints.get(put.key, "")):
            continue
        # A comparison with a value that the caller may not read would let it test guesses.
        record = store.get(put.key) if may_read(put.key) else None
        before = b"" if record is None else record.value
        if problem := await _problem(checker, client, put, prefixes, before):
            text = escape_text(problem) if len(findings) < NAMES_MAX else ""
            findings.append(t.Notice("warning", t.NoticeKind.UNMASKS_SECRET, text, put.key))
    return findings


def secrets_inside(store: Store, key: bytes) -> list[bytes]:
    """Return the prefixes of the secret policies that may name a part of a key's value."""
    below = store.policies.overlapping(*range_of(key))
    return [each.prefix for each in below if each.secret and may_hold(key, each.prefix)]


def _may_expose(store: Store, key: bytes, value: bytes, hint: str) -> bool:
    is_text = Hint.decode(hint).kind == "string"
    return bool(value) and not (is_text or t.is_secret_value(store.policies, key, value))


async def _problem(
    checker: Checker,
    client: Hashable,
    put: t.PutRequest,
    prefixes: Sequence[bytes],
    before: bytes = b"",
) -> str:
    """Describe a secret that a value has, and did not have before; empty if there is none."""
    try:
        find = partial(_new_secret, put, prefixes, before)
        prefix = await checker.run(client, find, PREFIX_SECONDS)
    except TimeLimitExceeded:
        subject = f"{key_text(put.key)} is too large to search for {key_text(prefixes[0])}"
        return f"{subject}; {masking_advice(put.key)}"
    if prefix is None:
        return ""
    key, reason = key_text(put.key), "and a policy masks only whole keys"
    if not put.key.endswith(b"/"):
        return f"{key_text(prefix)} is inside the key {key}, {reason}; {masking_advice(put.key)}"
    return (
        f'{key_text(prefix)} is inside the file that is stored whole in {key}, {reason}; write "" '
        f"there, which a secret key overrides, or keep the file and, {masking_advice(put.key)}"
    )


def _new_secret(
    put: t.PutRequest, prefixes: Sequence[bytes], before: bytes, limit: TimeLimit
) -> bytes | None:
    known = set(embedded_secrets(put.key, before, prefixes, limit.tick))
    secrets = embedded_secrets(put.key, put.value, prefixes, limit.tick)
    return next((prefix for prefix, value in secrets if (prefix, value) not in known), None)
