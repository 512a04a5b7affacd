"""Clients get the file descriptors that the node does not need, with a warning if too few
remain.
"""

import codecs
import logging
import re
import resource
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

import kvstore
from kvstore.shared.runtime import fd_limits
from kvstore.shared.runtime.fd_limits import LIMIT_MAX, OWN_MIN, FdShares, raise_fd_limit, shares


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ((1024, 524_288), 524_288),
        ((1024, 1024), 1024),
        ((1024, 1_073_741_816), LIMIT_MAX),
        ((1024, resource.RLIM_INFINITY), LIMIT_MAX),
        ((2_000_000, 2_000_000), 2_000_000),
        ((resource.RLIM_INFINITY, resource.RLIM_INFINITY), LIMIT_MAX),
    ],
)
def test_soft_limit_is_raised_to_the_hard_limit_and_never_lowered(
    monkeypatch: pytest.MonkeyPatch, before: tuple[int, int], after: int
) -> None:
    changed: list[Any] = []
    monkeypatch.setattr(resource, "getrlimit", lambda _: before)
    monkeypatch.setattr(resource, "setrlimit", lambda _, pair: changed.append(pair))
    assert raise_fd_limit() == after
    assert changed in ([], [(after, before[1])])


def test_limit_is_kept_if_it_cannot_be_raised(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def deny(*_: object) -> None:
        raise ValueError("not allowed to raise maximum limit")

    monkeypatch.setattr(resource, "getrlimit", lambda _: (1024, 4096))
    monkeypatch.setattr(resource, "setrlimit", deny)
    assert raise_fd_limit() == 1024
    assert "above 1024: not allowed" in caplog.text


def test_low_limit_reduces_client_connections_with_a_warning(
    caplog: pytest.LogCaptureFixture,
) -> None:
    with caplog.at_level(logging.WARNING, fd_limits.log.name):
        assert shares(524_288, 20_000) == FdShares(20_000, 1024)
        assert not caplog.records
        assert shares(1024, 20_000) == FdShares(704, 128)
    assert "704 connections instead of 20000 (--max-connections)" in caplog.text


@given(st.integers(64, LIMIT_MAX), st.integers(1, 1_000_000))
def test_some_descriptors_are_always_reserved_for_the_node(
    limit: int, connections_max: int
) -> None:
    result = shares(limit, connections_max)
    assert limit - result.clients - result.incoming_peers >= min(limit // 2, OWN_MIN)
    assert result.clients >= min(connections_max, limit // 4)


def test_limit_is_raised_as_far_as_macos_allows(monkeypatch: pytest.MonkeyPatch) -> None:
    def set_limit(_: int, pair: tuple[int, int]) -> None:
        if pair[0] > 24_576:
            raise ValueError("current limit exceeds maximum limit")

    monkeypatch.setattr(resource, "getrlimit", lambda _: (256, resource.RLIM_INFINITY))
    monkeypatch.setattr(resource, "setrlimit", set_limit)
    assert raise_fd_limit() == 16_384


def test_module_imports_every_codec_that_it_uses() -> None:
    call = re.compile(r'(?:\.(?:de|en)code\(|encoding=)"([\w-]+)"')
    # `bytes.decode` and `str.encode` handle these without a module.
    built_in = {"ascii", "iso8859-1", "utf-8", "utf-16", "utf-32"}
    imported = {}
    for path in Path(kvstore.__file__).parent.rglob("*.py"):
        source = path.read_text("utf-8")
        for name in call.findall(source):
            with suppress(LookupError):
                if codecs.lookup(name).name not in built_in:
                    imported[path, name] = f"\nimport encodings.{name}" in source
    assert imported
    assert [use for use, is_imported in imported.items() if not is_imported] == []
