"""A client's view of the prefix policies, for masking secrets and for checks before a write."""

from collections.abc import Iterable, Iterator, Sequence
from functools import cache, partial
from typing import TYPE_CHECKING, Final

from kvstore.errors import ErrorKind, KvError
from kvstore.types import (
    SYSTEM_PREFIX,
    Policy,
    PolicyListRequest,
    calls,
    real_key,
    rollout_required,
    rules_by_prefix,
    strictest_rollout_policy,
)
from kvstore.types.policy_change import rename_losses
from kvstore.util.prefixes import common_prefix
from kvstore.util.quoting import escape_bytes, some_of
lazy from kvstore.client.lowlevel import is_emergency, is_unknown_call
lazy from kvstore.documents.building import DocumentShape
lazy from kvstore.schemas.document import DOCUMENT_SECONDS, document_shape
lazy from kvstore.schemas.time_limit import TimeLimit, TimeLimitExceeded
lazy from kvstore.schemas.validator import PolicyValidator

if TYPE_CHECKING:
    from kvstore.changes.send import Send
    from kvstore.documents.schema_shape import Shape

_NO_POLICY: Final = Policy()


class Policies:
    """The policies that apply to some keys.

    Args:
        also_masking: The policies of the values' source, such as a backup. Its secrets stay masked.

    Attributes:
        has_secrets: Whether any of the policies masks values.
    """

    def __init__(
        self, policies: Iterable[Policy] = (), *, also_masking: Policies | None = None
    ) -> None:
        self._source = also_masking
        self._by_prefix = {policy.prefix: policy for policy in policies}
        self._rules = rules_by_prefix(self._by_prefix.values())
        self._lengths = sorted(set(map(len, self._by_prefix)), reverse=True)
        self.has_secrets: bool = any(policy.secret for policy in self._by_prefix.values()) or (
            also_masking is not None and also_masking.has_secrets
        )

    def __iter__(self) -> Iterator[Policy]:
        return iter(self._by_prefix.values())

    @classmethod
    async def read(cls, send: Send, prefix: bytes) -> Policies:
        """Fetch the policies for the keys under a prefix. etcd has none."""
        try:
            return cls(
                (await send(calls.POLICY_LIST, PolicyListRequest(real_key(prefix)))).policies
            )
        except KvError as error:
            if is_unknown_call(error):
                return cls()
            raise

    @classmethod
    async def for_keys(cls, send: Send, keys: Sequence[bytes]) -> Policies:
        """Fetch the policies for some keys."""
        return await cls.read(send, common_prefix(keys))

    def match(self, key: bytes) -> Policy:
        """Return the policy with the longest matching prefix, or else one without rules."""
        if not key.startswith(SYSTEM_PREFIX):
            for length in self._lengths:
                if (policy := self._by_prefix.get(key[:length])) is not None:
                    return policy
        return _NO_POLICY

    def rules(self, key: bytes) -> Policy:
        """Return a key's ``accumulated_rules``."""
        nearest = self.match(key)
        return self._rules[nearest.prefix] if nearest is not _NO_POLICY else nearest

    def secret_prefix(self, key: bytes) -> bytes | None:
        """Return the longest prefix of a key whose own policy is secret, if any."""
        return next((each.prefix for each in reversed(self._covering(key)) if each.secret), None)

    def is_secret(self, key: bytes) -> bool:
        """Check whether a policy masks the value of a key, or of a rollout candidate."""
        if not self.has_secrets:
            return False
        if self._source is not None and self._source.is_secret(key):
            return True
        return self.rules(real_key(key)).secret

    def rollout_policy(self, key: bytes) -> Policy | None:
        """Return the strictest policy that requires a rollout for a key, if any."""
        return strictest_rollout_policy(self._covering(key))

    def _covering(self, key: bytes) -> list[Policy]:
        """Return the policies whose prefixes a key has, outermost first."""
        lengths = () if key.startswith(SYSTEM_PREFIX) else reversed(self._lengths)
        prefixes = (key[:length] for length in lengths if length <= len(key))
        return list(filter(None, map(self._by_prefix.get, prefixes)))

    def rename_warnings(self, names: Iterable[tuple[bytes, bytes]]) -> Iterator[str]:
        """Name every rule that keys lose in a copy or a rename, given their old and new names."""
        losing: dict[str, list[str]] = {}
        for pair in names:
            old, new = map(real_key, pair)
            for loss in rename_losses(old, new, self._covering(old), self._covering(new)):
                losing.setdefault(loss, []).append(escape_bytes(new))
        for loss, keys in losing.items():
            verb = "loses" if len(keys) == 1 else "lose"
            yield f"{some_of(keys)} {verb} {loss}; to keep it, set a policy on the target"

    def shape_of(self, prefix: bytes) -> Shape:
        """Return the types that the schemas give the document of a prefix.

        Raises:
            KvError: The schemas take too long to compile.
        """
        if not any(policy.schema for policy in self):
            return DocumentShape.of()
        limit = TimeLimit(DOCUMENT_SECONDS)
        validator_of = cache(partial(PolicyValidator, limit=limit))
        try:
            return document_shape(prefix, list(self), validator_of, limit)
        except TimeLimitExceeded:
            problem = f"the schemas under {escape_bytes(prefix)} take too long to compile"
            raise ErrorKind.INVALID_POLICY.detailed(f"{problem}; use a longer prefix") from None

    def check_message(self, keys: Iterable[bytes], message: str) -> None:
        """Raise the error that the server would return for writing keys without a message."""
        for key in () if message or not self._by_prefix else keys:
            if self.match(key).require_message:
                raise ErrorKind.MESSAGE_REQUIRED.detailed(f"{escape_bytes(key)} has a policy")

    def check_direct(self, keys: Iterable[bytes], advice: str = "") -> None:
        """Raise the error that the server would return for writing keys without a rollout."""
        for key in () if not self._by_prefix or is_emergency() else keys:
            if (policy := self.rollout_policy(key)) is not None:
                raise rollout_required(policy, advice)
