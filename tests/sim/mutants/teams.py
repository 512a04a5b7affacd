"""Bugs that leave the policy and token commands of admins to the check before proposing."""

from typing import Any

from kvstore.store.apply import policies, policy_conflicts
from kvstore.store.auth.authorize import authorize
from kvstore.store.commands import ServiceToken
from tests.sim.mutants.planting import Original, mutant


@mutant("delegation", authorize, "teams")
def token_outruns_a_revocation(
    original: Original, auth: Any, identity: Any, request: Any, leases: Any
) -> None:
    """A request for a token is authorized, but the command that a member builds from it is not."""
    if not isinstance(request, ServiceToken):
        original(auth, identity, request, leases)


@mutant("delegation", policies.check_author, "teams")
def admin_outruns_the_policy_of_root(*_: Any) -> None:
    """Apply does not check who set the policy that an admin replaces or deletes."""


@admin_outruns_the_policy_of_root.also(policy_conflicts.check_basis)
def _(*_: Any) -> None:
    """The digest would stop most such changes too."""
