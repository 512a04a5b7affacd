"""The rule that a write of a prefix never destroys a secret that has its own policy.

Such a secret is rarely in any file. It changes only if the source has a real value for it, or
deletes it by name. If the whole prefix is secret, the source is the file of the secrets, and
replaces them like any other keys.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from kvstore.documents.embedded_secrets import emptied_part
from kvstore.documents.hints import NO_HINT
from kvstore.documents.layers import Layer
from kvstore.documents.placeholders import is_placeholder
from kvstore.documents.planning.listing import stored_hints
from kvstore.documents.properties import dotted_key, loose_name
from kvstore.errors import ConfigError
from kvstore.types import Notice, NoticeKind
from kvstore.util.quoting import command, escape_bytes, escape_text, noun_with_names, some_of

if TYPE_CHECKING:
    from kvstore.documents.planning.listing import KeyPolicies, Listing, StoredValue
    from kvstore.documents.planning.source import SourceKeys

_NESTING: Final = re.compile(rb"/|\[(?=[0-9])")


class KeptSecrets(NamedTuple):
    """The full keys that a plan must leave alone.

    Attributes:
        secrets: The stored secrets for which the source has no real value, sorted.
        stand_ins: New keys that only hold a placeholder for one of them, such as an empty ``db``
            or ``db.password`` for ``db/password``.
    """

    secrets: Sequence[bytes] = ()
    stand_ins: frozenset[bytes] = frozenset()


def is_own_secret(policies: KeyPolicies, prefix: bytes, key: bytes) -> bool:
    """Check whether a key has a secret policy on a longer prefix than the one that is written."""
    return policies.has_secrets and len(policies.secret_prefix(key) or b"") > len(prefix)


def kept_notices(secrets: Sequence[bytes], policies: KeyPolicies) -> list[Notice]:
    """Return the line of a plan that lists the secrets that it keeps, if there are any."""
    if not secrets:
        return []
    text = f"keeping the stored {noun_with_names('secret', list(map(escape_bytes, secrets)))}"
    wider = {prefix for key in secrets if (prefix := policies.secret_prefix(key) or key) != key}
    if names := list(map(escape_bytes, sorted(wider))):
        text += f" (a secret policy covers every key that starts with {some_of(names)})"
    return [Notice.info(NoticeKind.KEPT_SECRET, text)]


def check_inner_placeholders(
    prefix: bytes,
    written: Mapping[bytes, bytes],
    stored: Mapping[bytes, StoredValue],
    policies: KeyPolicies,
) -> None:
    """Reject a placeholder for a part of a secret list or file, which cannot keep that part."""
    for key, value in written.items() if policies.has_secrets else ():
        is_own = is_own_secret(policies, prefix, key) or policies.secret_prefix(key) == key
        if is_own and key in stored and (part := emptied_part(stored[key].value, value)):
            name = escape_bytes(key)
            raise ConfigError(
                f"the secret {name} is one value, so a placeholder cannot stand for its part "
                f"{escape_text(part)}; send the real value, or a placeholder for all of it. To "
                f"empty that part, use 'kvstore put' or 'kvstore edit' on {name}"
            )


def find_kept(
    source: SourceKeys, stored: Mapping[bytes, StoredValue], listing: Listing, policies: KeyPolicies
) -> KeptSecrets:
    """Select the secrets to keep from the stored keys that a source is responsible for.

    Raises:
        ConfigError: A configuration file has a value in the place of a secret's parent.
    """
    prefix = source.prefix
    own = [key for key in stored if is_own_secret(policies, prefix, key)]
    if not own:
        return KeptSecrets()
    _, values, hints = Layer.of(prefix, source.values, source.hints)
    old_hints = stored_hints(listing)
    is_real = {
        prefix + name: not is_placeholder(value, hints.get(name, NO_HINT).kind)
        for name, value in values.items()
    }
    removed = {prefix + name for name in source.removed} - is_real.keys()
    kept = {
        key
        for key in own
        if not (is_real.get(key) or key in removed)
        and not is_placeholder(stored[key].value, old_hints.get(key, NO_HINT).kind)
    }
    # In a folder or an export, the names are not properties.
    if not source.has_types:
        return KeptSecrets(sorted(kept))
    new = {key: real for key, real in is_real.items() if key not in stored and key != prefix}
    absent = sorted(kept - is_real.keys())
    overlaps = list(_overlaps(prefix, list(new), absent))
    for key, secret in overlaps:
        if not new[key]:
            continue
        if not (policies.is_secret(key) or dotted_key(key) == dotted_key(secret)):
            raise ConfigError(
                f"{escape_bytes(key)} would replace the secret {escape_bytes(secret)}; if that is "
                f"intended, first run: kvstore del {command(secret)}"
            )
        kept.discard(secret)
    spellings = {loose_name(key) for key in kept}
    near = {key for key, secret in overlaps if secret in kept}
    near.update(key for key in new if loose_name(key) in spellings)
    return KeptSecrets(sorted(kept), frozenset(key for key in near if not new[key]))


def _overlaps(
    prefix: bytes, keys: Sequence[bytes], secrets: Sequence[bytes]
) -> Iterator[tuple[bytes, bytes]]:
    """Yield each key and secret that are one property, or of which one is inside the other."""
    keys_by_name = {dotted_key(key): key for key in keys}
    secrets_by_name = {dotted_key(secret): secret for secret in secrets}
    for secret in secrets:
        for name in (dotted_key(secret), *_parents(prefix, secret)):
            if name in keys_by_name:
                yield keys_by_name[name], secret
    for key in keys:
        for name in _parents(prefix, key):
            if name in secrets_by_name:
                yield key, secrets_by_name[name]


def _parents(prefix: bytes, key: bytes) -> Iterator[bytes]:
    """Yield the dotted keys of the mappings and lists that a key is in."""
    return (dotted_key(key[: each.start()]) for each in _NESTING.finditer(key, len(prefix)))
