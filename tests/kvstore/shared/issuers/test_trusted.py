"""The matching of a JWT's subject and claims against role mappings."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore import types as t
from kvstore.shared.issuers.trusted import matches, matches_pattern


@given(st.text("ab*.", max_size=6), st.text("ab.", max_size=6))
def test_pattern_matches_like_a_regular_expression(pattern: str, text: str) -> None:
    expected = re.fullmatch(".*".join(map(re.escape, pattern.split("*"))), text)
    assert matches_pattern(pattern, text) == bool(expected)


@pytest.mark.parametrize(
    ("name", "pattern", "expected"),
    [
        ("scope", "kv:read", True),
        ("scp", "kv:read", True),
        ("scope", "openid kv:read", True),
        ("scope", "kv", False),
        ("team", "kv:read", False),
    ],
)
def test_only_scopes_are_split_at_spaces(name: str, pattern: str, expected: bool) -> None:
    mapping = t.RoleMapping("", [t.ClaimMatch(name, pattern)])
    assert matches(mapping, "ada", {name: "openid kv:read"}) is expected


@pytest.mark.parametrize(
    ("flag", "expected"), [(True, True), ("true", True), (False, False), ("false", False)]
)
def test_unverified_email_matches_no_mapping(flag: object, expected: bool) -> None:
    mapping = t.RoleMapping("", [t.ClaimMatch("email", "*@example.org")])
    assert matches(mapping, "ada", {"email": "ada@example.org", "email_verified": flag}) is expected


def test_mapping_requires_its_subject_and_every_claim() -> None:
    mapping = t.RoleMapping("ada", [t.ClaimMatch("team", "ops"), t.ClaimMatch("env", "prod")])
    claims = {"team": ["dev", "ops"], "env": "prod"}
    assert matches(mapping, "ada", claims)
    assert not matches(mapping, "eve", claims)
    assert not matches(mapping, "ada", {"team": "ops", "env": "test"})
    assert not matches(mapping, "ada", {"team": "ops"})
