"""``kvstore serve`` accepts flags as etcd's unit files and scripts write them."""

import pytest

from kvstore.cli.serve import serve
from kvstore.errors import ConfigError


@pytest.fixture
def flags_of(run, monkeypatch):
    """Return a function that parses arguments into the flags of ``kvstore serve``."""
    seen = []

    def record_and_fail(flags, *_):
        seen.append(flags)
        raise ConfigError("seen")

    monkeypatch.setattr(serve, "load", record_and_fail)

    def parse(*arguments):
        code, out, err = run("serve", *arguments)
        return seen.pop() if seen else (code, out.decode() + err)

    return parse


@pytest.mark.parametrize("dashes", ["-", "--"])
def test_flags_have_one_dash_or_two(flags_of, dashes):
    given = (f"{dashes}name", "n1", f"{dashes}data-dir=/d", f"{dashes}client-cert-auth")
    expected = {"name": "n1", "data-dir": "/d", "client-cert-auth": "true"}
    assert flags_of(*given) == expected


def test_a_value_may_begin_with_a_dash(flags_of):
    assert flags_of("--quota-backend-bytes", "-1") == {"quota-backend-bytes": "-1"}
    assert flags_of("-name", "-name", "-data-dir", "d") == {"name": "-name", "data-dir": "d"}


def test_flag_without_a_value_is_rejected(flags_of):
    code, message = flags_of("--data-dir")
    assert (code, "requires an argument" in message) == (2, True)


def test_typographic_dash_is_rejected_with_a_hint(flags_of):
    code, message = flags_of("\u2013name", "n1")
    assert (code, "type -- instead" in message) == (2, True)


def test_help_and_version_flags_match_etcd(flags_of):
    assert "Usage: kvstore serve" in flags_of("-h")[1]
    assert flags_of("-version")[1].startswith("kvstore ")
