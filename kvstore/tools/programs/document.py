"""The document of ``run --file`` and ``render --format``, which equals that of ``/v1/config``."""

from collections.abc import Collection, Sequence
from functools import cache

from kvstore.client.settings.config_feed import ConfigView
from kvstore.documents.layers import Layer
from kvstore.schemas.checker import summary_of
from kvstore.schemas.document import (
    DOCUMENT_SECONDS,
    TOO_SLOW,
    InvalidDocument,
    build_document,
)
from kvstore.schemas.time_limit import TimeLimit, TimeLimitExceeded
from kvstore.tools.programs.feed import Rejected
from kvstore.types import Policy
lazy from kvstore.schemas.validator import PolicyValidator


def document_of(
    view: ConfigView,
    prefixes: Sequence[bytes],
    format_name: str,
    allowed: Collection[str] = (),
    advice: str = "",
) -> bytes:
    """Merge a view's layers, and encode them with the types of its rules.

    ``allowed`` names the protected variables that it may set, and ``advice`` ends the error about
    values that the format cannot hold.

    Raises:
        Rejected: The values form no valid document.
    """
    policies = [rule.as_policy() for rule in view.rules or ()]
    limit = TimeLimit(DOCUMENT_SECONDS)
    contents = zip(prefixes, view.contents(), strict=True)
    layers = [Layer.of(prefix, *each) for prefix, each in contents]

    @cache
    def validator_of(policy: Policy) -> PolicyValidator:
        return PolicyValidator(policy, limit=limit)

    try:
        return build_document(
            layers,
            policies,
            format_name,
            validator_of,
            limit,
            has_secrets=bool(view.secrets),
            allowed=allowed,
        )
    except InvalidDocument as error:
        raise Rejected(summary_of(error.violations)) from None
    except (ValueError, TimeLimitExceeded) as error:
        reason = str(error) or TOO_SLOW
        if advice:
            reason += f"; {advice}"
        raise Rejected(f"cannot build the {format_name} document: {reason}") from None
