"""Role mappings that any customer of a public issuer can match."""

import pytest

from kvstore import types as t
from kvstore.shared.issuers.public_issuers import mapping_note, void_mappings
from tests.kvstore.member.rpc.credentials.support import ISS

GITHUB = "https://token.actions.githubusercontent.com"


@pytest.mark.parametrize(
    ("iss", "conditions", "is_shared"),
    [
        (GITHUB, "ref=refs/heads/main", True),
        (GITHUB, "sub=repo:*:ref:refs/heads/main", True),
        (GITHUB, "sub=repo:acme*", True),
        (GITHUB, "sub=repo:*/shop:* environment=prod", True),
        (GITHUB, "repository_id=45*", True),
        (GITHUB, "job_workflow_ref=acme/ci/deploy.yml@main", True),
        (GITHUB, "sub=repo:acme/shop:*", False),
        (GITHUB, "sub=repo:acme@123/shop@456:*", False),
        (GITHUB, "repository_id=456 ref=refs/heads/main", False),
        ("https://gitlab.com", "ref=main ref_protected=true", True),
        ("https://gitlab.com", "sub=project_path:acme/*", False),
        ("https://accounts.google.com", "email=*@gmail.com", True),
        ("https://accounts.google.com", "email=*@example.org", True),
        ("https://accounts.google.com", "email=*@example.org hd=example.org", False),
        ("https://accounts.google.com", "email=*@shop.iam.gserviceaccount.com", False),
        ("https://app.terraform.io", "terraform_workspace_name=production", True),
        ("https://app.eu.terraform.io", "terraform_workspace_name=production", True),
        ("https://app.eu.terraform.io", "terraform_organization_id=org-1", False),
        (ISS, "ref=refs/heads/main", True),
        (ISS, "sub=repo:*:ref:refs/heads/main", True),
        (ISS, "groups=ops", False),
        (ISS, "sub=*@example.org", False),
    ],
)
def test_mappings_without_an_owner_are_void_only_for_public_issuers(
    iss: str, conditions: str, is_shared: bool
) -> None:
    claims = dict(each.split("=") for each in conditions.split())
    mapping = t.RoleMapping(claims.pop("sub", ""), [t.ClaimMatch(*pair) for pair in claims.items()])
    issuer = t.TrustedIssuer("ci", iss, mappings=[mapping])
    assert void_mappings(issuer) == ([mapping] if is_shared and iss != ISS else [])
    assert bool(mapping_note(issuer)) is is_shared


def test_advice_for_buildkite_names_a_claim_that_every_token_has() -> None:
    mapping = t.RoleMapping("", [t.ClaimMatch("build_branch", "main")])
    issuer = t.TrustedIssuer("ci", "https://agent.buildkite.com", mappings=[mapping])
    assert mapping_note(issuer).endswith("such as organization_slug")
