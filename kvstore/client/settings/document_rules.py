"""The parts of the policies that a client needs to build the same document as a member."""

from collections.abc import Sequence
from typing import Any

import msgspec

import kvstore.types as t
from kvstore.client.transport.base import Failover
from kvstore.types import calls


class DocumentRule(msgspec.Struct, frozen=True, omit_defaults=True):
    """The fields of a ``Policy`` that affect a document. Cache files store them by name."""

    prefix: bytes
    schema: str = ""
    secret: bool = False
    format: str = ""
    check_formats: bool = False

    def as_policy(self) -> t.Policy:
        """Return a policy that has only these fields."""
        return t.Policy(**msgspec.structs.asdict(self))


async def read_rules(
    transport: Failover[Any], prefixes: Sequence[bytes], seconds: float | None
) -> tuple[DocumentRule, ...]:
    """Read the rules for the keys under some prefixes, in the order that a member applies them.

    Raises:
        KvError: No member could serve them.
    """
    policies: dict[bytes, t.Policy] = {}
    for prefix in prefixes:
        request = t.PolicyListRequest(prefix)
        response = await transport.invoke(calls.POLICY_LIST, request, seconds=seconds)
        policies |= {policy.prefix: policy for policy in response.policies}
    return tuple(
        msgspec.convert(policies[prefix], DocumentRule, from_attributes=True)
        for prefix in sorted(policies)
    )
