"""One interface to pydantic models, dataclasses and msgspec structs."""

from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from kvstore.client.pydantic_types import pydantic_decoder, pydantic_schema, uses_pydantic
from kvstore.client.settings.config_feed import ConfigView
from kvstore.client.settings.layers import describe_violations
from kvstore.documents.schema_shape import Shape
lazy from kvstore.client.settings.msgspec_types import msgspec_decoder, msgspec_schema
lazy from kvstore.documents.layers import Layer, ParsedLayers
lazy from kvstore.documents.values import encode_json

ERRORS_MAX: Final = 10
_FROM_VALIDATORS: Final = ("value_error", "assertion_error", "type_error")
"""The pydantic error types whose messages come from the application's own validators."""


class Model[T]:
    """The type of an application's settings.

    Raises:
        TypeError: The type does not describe an object, or has a field that cannot be decoded.
    """

    def __init__(self, kind: type[T]) -> None:
        self.decode: Callable[[bytes], T]
        """Validates the result of ``encode``."""
        if isinstance(kind, str | bytes):
            raise TypeError("the first argument is the model, and the prefixes follow it")
        if uses_pydantic(kind):
            self.decode, schema = pydantic_decoder(kind), pydantic_schema(kind)
        else:
            self.decode, schema = msgspec_decoder(kind), msgspec_schema(kind)
        self._shape = Shape([schema], schema.get("$defs", {}))
        if "object" not in (self._shape.types or ()):
            raise TypeError(f"expected a pydantic model, a dataclass or a Struct, got {kind!r}")

    def encode(self, view: ConfigView, prefixes: Sequence[bytes]) -> bytes:
        """Return a view's layers as one JSON document.

        Raises:
            ValueError: The view violates a policy, or a value cannot be parsed.
        """
        if view.violations:
            raise ValueError(describe_violations(view))
        layers = [Layer.of(at, *each) for at, each in zip(prefixes, view.contents(), strict=True)]
        return encode_json(ParsedLayers(layers, self._shape).document())


def describe_failure(error: Exception, *, has_secrets: bool) -> str:
    """Describe why a model or a callback raised, without the input that pydantic quotes."""
    if type(error).__module__.startswith("pydantic") and hasattr(error, "errors"):
        problems = []
        for each in error.errors()[:ERRORS_MAX]:
            # A validator may quote a transformed secret, which masking would not recognize.
            is_withheld = has_secrets and each["type"] in _FROM_VALIDATORS
            message = "rejected by a validator" if is_withheld else each["msg"]
            problems.append(f"/{'/'.join(map(str, each['loc']))}: {message}")
        return "; ".join(problems)
    if type(error) is ValueError or isinstance(error, msgspec.MsgspecError):
        return str(error)
    return f"{type(error).__name__}: {error}"
