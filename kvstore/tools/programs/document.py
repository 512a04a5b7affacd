"""The output of ``kvstore render --format``, which equals that of ``GET /v1/config?format``."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache, partial

from kvstore.client import Client
from kvstore.client.recipes.config_feed import ConfigView
from kvstore.documents.layers import Layer
from kvstore.errors import KvError
from kvstore.shared.policy.checker import summary_of
from kvstore.shared.policy.document import (
    DOCUMENT_SECONDS,
    TOO_SLOW,
    InvalidDocument,
    build_document,
)
from kvstore.shared.policy.time_limit import TimeLimit, TimeLimitExceeded
from kvstore.tools.common.policies import Policies
from kvstore.tools.programs.feed import Rejected, log
from kvstore.types import Policy


class DocumentWriter:
    """Encodes views with the types of their current policies."""

    def __init__(self, client: Client, prefixes: Sequence[bytes], format_name: str) -> None:
        self._client = client
        self._prefixes = prefixes
        self._format_name = format_name
        self._policies: list[Policy] | None = None

    def render(self, view: ConfigView) -> bytes:
        """Return the document of a view.

        Raises:
            Rejected: The values form no valid document, or the policies were never readable.
        """
        # Imported lazily, because jsonschema is slow to load and templates do not need it.
        from kvstore.shared.policy.validator import PolicyValidator

        policies, limit = self._read_policies(), TimeLimit(DOCUMENT_SECONDS)
        contents = zip(self._prefixes, view.contents(), strict=True)
        layers = [Layer.of(prefix, *each) for prefix, each in contents]
        validator_of = cache(partial(PolicyValidator, limit=limit))
        name, has_secrets = self._format_name, bool(view.secrets)
        try:
            return build_document(
                layers, policies, name, validator_of, limit, has_secrets=has_secrets
            )
        except InvalidDocument as error:
            raise Rejected(summary_of(error.violations)) from None
        except (ValueError, TimeLimitExceeded) as error:
            raise Rejected(f"cannot build the {name} document: {str(error) or TOO_SLOW}") from None

    def _read_policies(self) -> list[Policy]:
        read = partial(Policies.read, self._client.transport)
        try:
            by_prefix = {each.prefix: each for prefix in self._prefixes for each in read(prefix)}
        except KvError as error:
            if self._policies is None:
                raise Rejected(f"cannot read the policies: {error.message}") from None
            # Rejecting the values would roll back a change that may be valid.
            log(f"warning: cannot read the policies, so using the previous ones: {error.message}")
        else:
            self._policies = list(by_prefix.values())
        return self._policies
