"""The advice for confidential values that no secret policy covers."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain, repeat

from kvstore import types as t
from kvstore.changes.policies import Policies
from kvstore.documents.type_markers import is_marker
from kvstore.util.quoting import NAMES_MAX, command, escape_bytes, some_of


def unmasked_warnings(keys: Iterable[bytes], evidence: str, policies: Policies) -> Iterator[str]:
    """Name the keys that are not secret. ``evidence`` is a phrase like "has a private file"."""
    exposed = [key for key in keys if not policies.is_secret(key)]
    for key in exposed[:NAMES_MAX]:
        yield (
            f"{escape_bytes(key)} {evidence}, but no secret policy, so exports include it and "
            f"'kvstore run' can write it to a file that all users can read; {masking_advice(key)}"
        )
    if others := list(map(escape_bytes, exposed[NAMES_MAX:])):
        yield f"the same applies to {some_of(others)}"


def masking_advice(key: bytes) -> str:
    """Give the command that makes a key secret."""
    masking = command("kvstore", "policy", "set", key, "--secret")
    return f"to mask it, run as root or its admin: {masking}"


def describe_neighbors(
    key: bytes, covered: Iterable[bytes], is_secret: Callable[[bytes], bool]
) -> str:
    """Name the other keys that a secret policy on a key would make secret; empty if none."""
    others = [each for each in covered if not (each == key or is_marker(each) or is_secret(each))]
    if not others:
        return ""
    return (
        f"a secret policy on {escape_bytes(key)} also covers "
        f"{some_of(list(map(escape_bytes, others)))}, which it masks and protects from prunes, "
        "placeholders and prefix reverts"
    )


def unmasked_findings(secrets: Mapping[bytes, bytes], relation: str) -> list[t.Notice]:
    """Return a finding for each key that stands for a secret. ``relation`` is a verb."""
    texts = chain(describe_unmasked(secrets, relation), repeat(""))
    kind = t.NoticeKind.UNMASKS_SECRET
    return [t.Notice("warning", kind, text, key) for key, text in zip(secrets, texts, strict=False)]


def describe_unmasked(secrets: Mapping[bytes, bytes], relation: str) -> list[str]:
    """Describe the first keys that stand for a secret, with the fix. ``relation`` is a verb."""
    lines = [
        f"{escape_bytes(key)} {relation} the secret {escape_bytes(secret)}, but is not secret "
        f"itself, so history, diffs and exports show its value; {masking_advice(key)}"
        for key, secret in list(secrets.items())[:NAMES_MAX]
    ]
    if others := list(map(escape_bytes, secrets))[NAMES_MAX:]:
        lines.append(f"the same applies to {some_of(others)}")
    return lines
