"""The names that the previous release's docs show still exist, apart from ``REMOVED``."""

import inspect
from pathlib import Path

import pytest

from tests.compatibility.surface import surface

pytestmark = pytest.mark.e2e

DOCUMENTED = Path(__file__).with_name("documented_names.txt")
_ONE_CALL = "POST /v3/config/check returns each finding with its kind"
REMOVED: dict[str, str] = {
    "field PolicyValidateRequest.types_only": _ONE_CALL,
    "field PolicyValidateRequest.readers_only": _ONE_CALL,
    "field PolicyValidateRequest.lists_broken": _ONE_CALL,
    "field PolicyValidateRequest.document": _ONE_CALL,
    "field PolicyValidateResponse.broken": _ONE_CALL,
    "field PolicyValidateResponse.mistyped": _ONE_CALL,
    "field PolicyValidateResponse.hints": _ONE_CALL,
    "field PolicyValidateResponse.unmasked": _ONE_CALL,
    "field PolicyValidateResponse.unmasked_keys": _ONE_CALL,
}
"""Each name that was removed or changed on purpose, and what users gain from that."""


def _parse(lines: list[str]) -> dict[str, str]:
    """Map each name to its signature, or to "" if it has none."""
    parts = (line.partition(" (") for line in lines)
    return {name: rest and f"({rest}" for name, _, rest in parts}


def _signature(text: str) -> inspect.Signature:
    return inspect.signature(eval(f"lambda {text[1:-1].replace('=', '=0')}: None"))


def accepts_old_calls(old: str, new: str) -> bool:
    """Check that each call that matched the old signature binds the same way to the new one."""
    before, after = _signature(old).parameters, _signature(new).parameters
    kinds = {parameter.kind for parameter in after.values()}
    for position, parameter in enumerate(before.values()):
        if parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD):
            if parameter.kind not in kinds:
                return False
            continue
        current = after.get(parameter.name)
        if current is None or current.kind not in (parameter.kind, current.POSITIONAL_OR_KEYWORD):
            return False
        if parameter.kind != parameter.KEYWORD_ONLY and list(after).index(current.name) != position:
            return False
    return _required(new) <= _required(old)


def _required(signature: str) -> set[str]:
    return set(filter(str.isidentifier, signature[1:-1].split(", ")))


def test_documented_names_still_exist():
    released, current = _parse(DOCUMENTED.read_text().splitlines()), _parse(surface())
    kinds = {name.split()[0] for name in released}
    assert kinds >= {"python", "command", "flag", "route", "field", "metric", "label", "helm"}
    broken = {name: "missing" for name in released if name not in current}
    for name, old in released.items():
        new = current.get(name, old)
        if old and not (new and accepts_old_calls(old, new)):
            broken[name] = f"{old} became {new}"
    assert {name: change for name, change in broken.items() if name not in REMOVED} == {}
    assert REMOVED.keys() <= broken.keys()


@pytest.mark.parametrize(
    ("new", "is_compatible"),
    [
        ("(key, value=, *, lease=)", True),
        ("(key=, value=, ttl=, *, lease=, wait=)", True),
        ("(key, value=, lease=)", True),
        ("(name, value=, *, lease=)", False),
        ("(key, ttl=, value=, *, lease=)", False),
        ("(key, value, *, lease=)", False),
        ("(key, *, value=, lease=)", False),
        ("(key, /, value=, *, lease=)", False),
        ("(key, value=)", False),
        ("(key, value=, *, lease=, wait)", False),
    ],
)
def test_signature_changes_are_classified(new: str, is_compatible: bool):
    assert accepts_old_calls("(key, value=, *, lease=)", new) is is_compatible
