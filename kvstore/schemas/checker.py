"""Validation of many values against their policies, on the worker threads."""

from collections.abc import Hashable, Mapping, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from kvstore.errors import ErrorKind, KvError
from kvstore.schemas.missing import already_missing
from kvstore.schemas.scope import ParsedLayer, PrefixValues, is_folder
from kvstore.schemas.time_limit import TimeLimit, TimeLimitExceeded
from kvstore.schemas.workers import SLOW_SECONDS, Step, Workers
from kvstore.shared.runtime.result_cache import ResultCache
from kvstore.types import Policy, Violation
lazy from kvstore.schemas.schema import SchemaError
lazy from kvstore.schemas.validator import FormatCheck, PolicyValidator

type Formats = Mapping[str, "FormatCheck"]

VIOLATIONS_MAX: Final = 100
"""The maximum number of violations in a response."""
SHOWN_MAX: Final = 3
"""The maximum number of violations in an error message, which gRPC sends as a header."""
PREFIX_SECONDS: Final = 5.0
"""The CPU time limit for checking a schema itself, or its rules that span keys."""

_BATCH: Final = 256
_CACHED_MAX: Final = 1024
READINGS_MAX: Final = 8192
READING_BYTES_MAX: Final = 512
"""How many keys' parsed values are kept, and the largest key and value among them."""
CHECKED_BYTES_MAX: Final = 4 * 1024 * 1024
"""The memory for the layers that are known to satisfy the rules that span keys."""


class Value(NamedTuple):
    """A value to validate, with its key, the key's accumulated rules and its hint.

    Attributes:
        stored_file: The whole file that the value replaces, if any.
    """

    policy: Policy
    key: bytes
    data: bytes
    hint: str = ""
    stored_file: bytes = b""


class ViolationError(KvError):
    """A rejection that lists violations. Its message quotes values unless they are secret.

    Attributes:
        violations: The violations.
        summary: The message with only keys and rules, for logs.
        lines: The line of each key in the document that it came from, if any.
    """

    def __init__(
        self, violations: Sequence[Violation], context: str = "", advice: str = ""
    ) -> None:
        kind = ErrorKind.POLICY_VIOLATION
        shown = violations[:SHOWN_MAX]
        super().__init__(kind.code, f"{kind.message}: {context}{summary_of(violations)}{advice}")
        self.violations = violations[:VIOLATIONS_MAX]
        self.lines: Mapping[bytes, int] = {}
        rules = "; ".join(f"{key_text(each.key)}: {each.rule}" for each in shown)
        self.summary = f"{kind.message}: {rules}"


def summary_of(violations: Sequence[Violation]) -> str:
    """Describe the first violations on one line."""
    details = [
        ": ".join(filter(None, (key_text(each.key), each.location[:200], each.message)))
        for each in violations[:SHOWN_MAX]
    ]
    return "; ".join(details + (["and more"] if len(violations) > SHOWN_MAX else []))


def key_text(key: bytes) -> str:
    """Format a key for an error message: truncated, on one line."""
    text = key[:200].decode(errors="backslashreplace") + ("…" if len(key) > 200 else "")
    return "".join(each if each.isprintable() else ascii(each)[1:-1] for each in text)


def checks_values(policy: Policy | None) -> bool:
    """Return whether a policy restricts values."""
    return policy is not None and bool(policy.schema or policy.format)


class Checker:
    """Validates values. Each method can raise ``KvError`` if its client is overloading it.

    Args:
        workers: Runs the validation.
        formats: The check for each value of ``Policy.format``.
    """

    def __init__(self, workers: Workers, formats: Formats) -> None:
        self._workers = workers
        self._formats = formats
        self._validators: dict[Policy, PolicyValidator] = {}
        self._readings: dict[bytes, tuple[Value, Any]] = {}
        """The last value of each key and its reading. A change leaves most of a prefix the same."""
        self._valid: ResultCache[bool] = ResultCache(CHECKED_BYTES_MAX)

    async def check_policy(self, client: Hashable, policy: Policy) -> list[str]:
        """Check that a new policy's schema is valid, and return the warnings about it.

        Raises:
            KvError: INVALID_POLICY.
        """

        def review(limit: TimeLimit) -> list[str]:
            return self._compile(policy, limit, check_schema=True).review()

        try:
            return await self.run(client, review, PREFIX_SECONDS)
        except TimeLimitExceeded:
            raise ErrorKind.INVALID_POLICY.detailed("the schema is too complex") from None

    async def check_values(self, client: Hashable, values: Sequence[Value]) -> list[Violation]:
        """Validate each value. Stop after a timeout, or beyond ``VIOLATIONS_MAX`` violations."""
        violations: list[Violation] = []
        done = 0
        while done < len(values) and len(violations) <= VIOLATIONS_MAX:
            steps = [partial(self._check_value, value) for value in values[done : done + _BATCH]]
            try:
                results = await self._workers.advance(client, steps)
            except TimeLimitExceeded:
                return [*violations, _too_slow(values[done].key, SLOW_SECONDS)]
            done += len(results)
            violations += [*result for result in results]
        return violations

    async def check_layers(
        self, client: Hashable, policy: Policy, layers: Sequence[PrefixValues]
    ) -> list[Violation]:
        """Check the rules that span keys, on layers that are merged in order.

        A write and then its readers check the same values, so a success is remembered.
        """
        source = [(each.own, each.hints, each.nested, each.is_inherited) for each in layers]
        if self._valid.get(policy, source):
            return []
        violations = await self._check_layers(client, policy, layers)
        if not violations:
            size_bytes = len(policy.schema) + sum(each.size_bytes for each in layers)
            self._valid.put(policy, source, result=True, size_bytes=size_bytes)
        return violations

    async def _check_layers(
        self, client: Hashable, policy: Policy, layers: Sequence[PrefixValues]
    ) -> list[Violation]:
        values = [
            Value(policy, key, data, layer.hints.get(key, ""))
            for layer in layers
            for key, data in layer.own.items()
        ]
        parsed: list[Any] = []
        try:
            while len(parsed) < len(values):
                batch = values[len(parsed) : len(parsed) + _BATCH]
                parsed += await self._workers.advance(
                    client, [partial(self._read, v) for v in batch]
                )
        except TimeLimitExceeded:
            return [_too_slow(values[len(parsed)].key, SLOW_SECONDS)]

        def check(limit: TimeLimit) -> list[Violation]:
            results = iter(parsed)
            parsed_layers = [
                ParsedLayer(
                    {key: next(results) for key in each.own},
                    list(each.nested),
                    each.is_inherited,
                    each.hints,
                )
                for each in layers
            ]
            return self.validator(policy, limit).check_layers(parsed_layers, limit)

        try:
            return await self.run(client, check, PREFIX_SECONDS)
        except TimeLimitExceeded:
            return [_too_slow(policy.prefix, PREFIX_SECONDS)]

    async def run[T](self, client: Hashable, step: Step[T], seconds: float) -> T:
        """Run work that needs validators.

        Raises:
            TimeLimitExceeded: It took more CPU time than ``seconds``.
        """
        return (await self._workers.advance(client, [step], seconds))[0]

    # The remaining methods run on the worker threads.

    def _check_value(self, value: Value, limit: TimeLimit) -> list[Violation]:
        policy, key, data, hint, stored_file = value
        if is_folder(key, data, hint) and not (stored_file or policy.format):
            return []
        check = partial(self.validator(policy, limit).check_value, key, limit=limit, hint=hint)
        violations = check(data)
        if violations and stored_file:
            lacked = already_missing(violations, check(stored_file))
            return [each for each in violations if each not in lacked]
        return violations

    def _read(self, value: Value, limit: TimeLimit) -> Any:
        policy, key, data, hint, _ = value
        known, reading = self._readings.get(key, (None, None))
        if known == value:
            return reading
        reading = self.validator(policy, limit).read_value(key, data, limit, hint)
        is_small = len(key) + len(data) + len(hint) <= READING_BYTES_MAX
        # A short YAML text can expand to a large object.
        if is_small and not isinstance(reading, dict | list):
            if len(self._readings) >= READINGS_MAX:
                self._readings.clear()
            self._readings[key] = value, reading
        return reading

    def validator(self, policy: Policy, limit: TimeLimit) -> PolicyValidator:
        """Return a policy's validator, compiling it on first use."""
        return self._validators.get(policy) or self._compile(policy, limit)

    def _compile(
        self, policy: Policy, limit: TimeLimit, *, check_schema: bool = False
    ) -> PolicyValidator:
        if policy.format and policy.format not in self._formats:
            raise ErrorKind.INVALID_POLICY.detailed(f"unsupported format {policy.format!r}")
        check_format = self._formats.get(policy.format)
        try:
            validator = PolicyValidator(policy, limit, check_format, check_schema=check_schema)
        except SchemaError as error:
            reason = str(error).encode(errors="backslashreplace")[:500].decode(errors="ignore")
            raise ErrorKind.INVALID_POLICY.detailed(f"invalid schema: {reason}") from None
        if len(self._validators) >= _CACHED_MAX:
            self._validators.clear()
            self._readings.clear()
        self._validators[policy] = validator
        return validator


def _too_slow(key: bytes, seconds: float) -> Violation:
    message = f"validation took more than {seconds:g} s; store less here, or simplify the schema"
    return Violation(key, "", "time", message)
