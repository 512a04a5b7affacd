"""The parts of an issuer document that depend on who the issuer is."""

import pytest

from kvstore.errors import ConfigError
from kvstore.routes.callers.issuers import read_issuer
from tests.kvstore.routes.callers.support import issuer


def test_discovery_requires_an_issuer_url() -> None:
    with pytest.raises(ConfigError, match="keys: required"):
        read_issuer("staff", b"issuer: kubernetes/serviceaccount\naudience: shop")


GITHUB = "https://token.actions.githubusercontent.com"


@pytest.mark.parametrize(
    ("iss", "fields", "reason"),
    [
        (GITHUB, {"groups": ["ci"]}, "groups: any customer"),
        (GITHUB, {"claims": {"groups": "environment"}}, "claims: any customer"),
        (GITHUB, {"claims": {"name": "ref"}}, "claims: other customers"),
        (GITHUB, {}, ""),
        ("https://accounts.google.com", {"claims": {"name": "email", "groups": "hd"}}, ""),
        ("https://id.test/", {"groups": ["ci"], "claims": {"name": "ref"}}, ""),
    ],
)
def test_void_parts_have_a_reason(iss: str, fields: dict[str, object], reason: str) -> None:
    assert issuer("gh", issuer=iss, **fields).void_reason.partition(" of ")[0] == reason
