"""The public surface of each release in ``releases/`` still exists."""

from __future__ import annotations

import inspect
import logging
from pathlib import Path

import pytest

from kvstore.shared.http.tls import contexts
from tests.compatibility.surface import surface

pytestmark = pytest.mark.e2e

RELEASES = Path(__file__).with_name("releases")
RENAMED = {"field Violations.policy_revision": "field PolicyChange.policy_revision"}
"""Response fields that are still sent, but whose OpenAPI schema has another name."""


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


@pytest.fixture(scope="module")
def current() -> dict[str, str]:
    return _parse(surface())


@pytest.mark.parametrize("release", sorted(path.stem for path in RELEASES.glob("*.txt")))
def test_release_surface_still_exists(release: str, current: dict[str, str]):
    released = _parse((RELEASES / f"{release}.txt").read_text().splitlines())
    kinds = {name.split()[0] for name in released}
    assert kinds >= {"python", "command", "flag", "route", "field", "metric", "label", "logger"}
    assert [name for name in released if RENAMED.get(name, name) not in current] == []
    assert [
        f"{name}: {old} became {current[name]}"
        for name, old in released.items()
        if old and not (current[name] and accepts_old_calls(old, current[name]))
    ] == []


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


def test_the_former_tls_logger_name_still_controls_the_tls_log(caplog):
    with caplog.at_level(logging.DEBUG, "kvstore.tls"):
        contexts.log.debug("handshake")
    assert caplog.messages == ["handshake"]
