"""The prefixes that configuration is read from."""

from collections.abc import Iterable, Sequence

from kvstore.client.settings.config_feed import ConfigView
from kvstore.client.transport.json_codec import Data, as_bytes
from kvstore.documents.keys import completed_prefix, is_folder_marker
from kvstore.documents.required_layers import describe_missing, has_keys, optional_layers
lazy from kvstore.client.settings.definitions import DefinedService
lazy from kvstore.types.definitions import optional_advice

__all__ = ["Layers", "describe_violations", "is_folder_marker", "layer_prefix"]


def layer_prefix(prefix: Data) -> bytes:
    """Complete a prefix that ends with a name, so that ``shop`` does not match ``shopping/``."""
    return completed_prefix(as_bytes("prefix", prefix))


class Layers:
    """A program's prefixes, each of which must have keys unless it is optional.

    Args:
        option: How the program marks the layer ``{}`` as optional, for the error message.

    Raises:
        ValueError: An optional layer is not one of the prefixes.
    """

    def __init__(
        self,
        prefixes: Sequence[Data],
        optional: Data | Iterable[Data],
        option: str = 'optional=["{}"]',
    ) -> None:
        self.prefixes = [layer_prefix(prefix) for prefix in prefixes]
        names = [optional] if isinstance(optional, Data) else optional
        self._optional = optional_layers(self.prefixes, map(layer_prefix, names))
        self._option = option

    @classmethod
    def of(
        cls,
        service: DefinedService,
        optional: Data | Iterable[Data] = (),
    ) -> Layers:
        """Return a service's layers, of which a program may make more optional."""
        names = [optional] if isinstance(optional, Data) else optional
        return cls(service.prefixes, [*service.optional, *names], optional_advice(service.name))

    def require(self, view: ConfigView, error: type[Exception] = ValueError) -> None:
        """Raise an error that names the required layers which a view lacks, if any."""
        missing = [
            prefix
            for prefix, layer in zip(self.prefixes, view.layers, strict=False)
            if prefix not in self._optional and not has_keys(layer.items())
        ]
        # The program has accepted the cached values before.
        if missing and not view.is_cached:
            raise error(describe_missing(missing, self._option))


def describe_violations(view: ConfigView) -> str:
    """Describe the policy rules that a view violates, or return an empty string."""
    return "; ".join(
        f"{each.key.decode(errors='backslashreplace')}{each.location}: {each.message}"
        for each in view.violations
    )
