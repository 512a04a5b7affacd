"""The rules that keep the other customers of a public issuer out, in the store and the gateway.

A public issuer signs JWTs with any audience for anyone who has an account. A mapping is safe only
if one of its conditions names something that a customer owns. Any other is *void*: it matches no
token. Members decide that when they verify a token, so the state machine does not depend on it.
"""

import re
from typing import Final, NamedTuple

from kvstore.types import RoleMapping, TrustedIssuer


class _Owners(NamedTuple):
    """How an issuer's claims identify a customer.

    Attributes:
        example: A condition to suggest.
        claims: For each such claim, a regular expression that matches the start of a safe pattern.
        note: Why a condition that looks safe is not.
    """

    example: str
    claims: dict[str, str]
    note: str = ""


_EXACT: Final = r"[^*]+$"
_PATH: Final = r"[^*/]+/"
_ORGANIZATION: Final = r"organization:[^*:]+:"

_PUBLIC: Final = {
    "https://token.actions.githubusercontent.com": _Owners(
        "repository_id or repository_owner_id",
        {
            "sub": r"repo:[^*/@]+[/@]|repository(_owner)?(_id)?:[^*:/]+([:/]|$)",
            # Not job_workflow_ref: anyone can call a public reusable workflow.
            **dict.fromkeys(("repository", "workflow_ref"), _PATH),
            **dict.fromkeys(("repository_id", "repository_owner", "repository_owner_id"), _EXACT),
            **dict.fromkeys(("enterprise", "enterprise_id"), _EXACT),
        },
    ),
    "https://gitlab.com": _Owners(
        "project_id or namespace_id",
        {
            "sub": r"project_path:[^*/]+/|project_id:\d+:|\d+$",
            **dict.fromkeys(("project_path", "namespace_path", "groups_direct"), r"[^*/]+(/|$)"),
            **dict.fromkeys(("project_id", "namespace_id", "user_id", "email"), _EXACT),
            **dict.fromkeys(("job_project_path", "job_namespace_path"), r"[^*/]+(/|$)"),
            **dict.fromkeys(("job_project_id", "job_namespace_id"), _EXACT),
        },
    ),
    **dict.fromkeys(
        ("https://accounts.google.com", "accounts.google.com"),
        _Owners(
            "hd",
            # Service accounts have no 'hd', but their domain names the project.
            {"sub": _EXACT, "hd": _EXACT, "email": r"[^*]+$|.*@[^*]+\.iam\.gserviceaccount\.com$"},
            " (a private account can have a verified address in your domain, and keep it)",
        ),
    ),
    "https://agent.buildkite.com": _Owners(
        # A token has organization_id only if the job requests that claim.
        "organization_slug",
        {
            "sub": _ORGANIZATION,
            **dict.fromkeys(("organization_slug", "organization_id", "pipeline_id"), _EXACT),
        },
    ),
    **dict.fromkeys(
        ("https://app.terraform.io", "https://app.eu.terraform.io"),
        _Owners(
            "terraform_organization_id",
            {
                "sub": _ORGANIZATION,
                "terraform_full_workspace": _ORGANIZATION,
                "terraform_organization_name": _EXACT,
                **{f"terraform_{it}_id": _EXACT for it in ("organization", "project", "workspace")},
            },
        ),
    ),
}

_SHARED_CLAIM: Final = re.compile(
    r"iss|aud|exp|nbf|iat|email_verified|(base_|head_)?ref(_type|_path|_protected)?"
    r"|(build_)?branch|environment(_protected)?|event_name|workflow|pipeline_source"
    r"|runner_environment|(repository|project)_visibility"
)
"""Claims whose values every project of a CI system can have, wherever it is hosted."""
_ANY_PROJECT: Final = re.compile(r"\*+$|(repo:|project_path:)\*|\*+:(ref|environment)")
"""Matches the start of a pattern that leaves the project open."""


def is_public(iss: str) -> bool:
    """Return whether an ``iss`` value belongs to a known public issuer."""
    return _owners_of(iss) is not None


def identifies_customer(iss: str, claim: str, value: str | None = None) -> bool:
    """Return whether only one customer of a public issuer can have a claim with this value.

    Without a value, return whether the claim has such values.
    """
    owners = _owners_of(iss)
    pattern = owners and owners.claims.get(claim)
    return bool(pattern and (value is None or re.match(pattern, value)))


def can_name_groups(iss: str, claim: str) -> bool:
    """Return whether a public issuer's claim is safe as a group, unlike an account named staff."""
    is_qualified = claim.endswith("_id") or claim in ("email", "hd", "project_path", "repository")
    return is_qualified and identifies_customer(iss, claim)


def customer_claims(iss: str) -> str:
    """Name the claims that best identify a customer of a public issuer."""
    return _PUBLIC[iss.removesuffix("/")].example


def is_void(issuer: TrustedIssuer, mapping: RoleMapping) -> bool:
    """Return whether a mapping grants nothing, because any customer of its issuer can meet it."""
    owners = _owners_of(issuer.issuer)
    return owners is not None and not _names_owner(issuer, mapping, owners)


def void_mappings(issuer: TrustedIssuer) -> list[RoleMapping]:
    """Return the mappings of an issuer that grant nothing."""
    return [each for each in issuer.mappings if is_void(issuer, each)]


def void_reason(issuer: TrustedIssuer, mapping: RoleMapping) -> str:
    """Return why a mapping is void, and how to fix it."""
    owners = _PUBLIC[issuer.issuer.removesuffix("/")]
    return (
        f"any customer of {issuer.issuer} can meet the mapping for {_shown(issuer, mapping)}, so "
        "it cannot grant roles; add a claim that identifies your organization or project, such as "
        f"{owners.example}{owners.note}"
    )


def mapping_note(issuer: TrustedIssuer) -> str:
    """Describe the last mapping that is void, or that admits all projects of a private issuer."""
    if is_public(issuer.issuer):
        void = void_mappings(issuer)
        return void_reason(issuer, void[-1]) if void else ""
    shared = [each for each in issuer.mappings if not _names_owner(issuer, each, None)]
    if not shared:
        return ""
    others = f" (and {len(shared) - 1} more)" if len(shared) > 1 else ""
    return (
        f"any project of {issuer.issuer} can meet the mapping for {_shown(issuer, shared[-1])}"
        f"{others}; to admit fewer, add a claim that identifies your organization or project"
    )


def _owners_of(iss: str) -> _Owners | None:
    return _PUBLIC.get(iss.removesuffix("/"))


def _shown(issuer: TrustedIssuer, mapping: RoleMapping) -> str:
    return ", ".join(f"{name}={pattern}" for name, pattern in _conditions(issuer, mapping))


def _names_owner(issuer: TrustedIssuer, mapping: RoleMapping, owners: _Owners | None) -> bool:
    conditions = _conditions(issuer, mapping)
    if owners is None:
        return any(
            not _SHARED_CLAIM.fullmatch(name) and not _ANY_PROJECT.match(pattern)
            for name, pattern in conditions
        )
    return any(
        name in owners.claims and re.match(owners.claims[name], pattern)
        for name, pattern in conditions
    )


def _conditions(issuer: TrustedIssuer, mapping: RoleMapping) -> list[tuple[str, str]]:
    subject = [(issuer.subject_claim or "sub", mapping.subject)] if mapping.subject else []
    return subject + [(claim.name, claim.pattern) for claim in mapping.claims]
