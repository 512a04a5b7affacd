"""Derives a new environment's layers from those of an existing one.

The two share only layers that are shared already, such as ``config/base/``. For the source's
promoted layer, overrides and secrets, the new environment gets layers of its own.
"""

from collections.abc import Collection, Iterable, Sequence
from typing import Final, NamedTuple, Self

from msgspec.structs import replace

from kvstore.changes.layout import BASE_LAYER, is_own_layer, is_secrets_layer, own_layers
from kvstore.changes.policies import Policies
from kvstore.changes.send import Send
from kvstore.changes.taken_layers import layers_of_others
from kvstore.errors import Code, KvError
from kvstore.types.definitions import HOST, Definition

NEW_NAME: Final = "{service}"
"""Stands for the new environment's name in a template. No valid layer contains it."""


class SourceEnvironment(NamedTuple):
    """The service that a new environment is modeled on.

    Attributes:
        own: The layers that belong to it. The others are shared.
        secrets: The layers that hold secrets.
    """

    name: str
    definition: Definition
    own: Sequence[str]
    secrets: Collection[str]

    @classmethod
    async def read(cls, send: Send, name: str, definition: Definition) -> Self:
        """Divide a service's layers, given the policies and the other definitions."""
        layers, promoted = definition.layers, definition.promoted
        secrets = [
            layer
            for layer, folder in zip(layers, definition.folders(), strict=True)
            if is_secrets_layer(folder) or (await Policies.read(send, folder)).is_secret(folder)
        ]
        # The layers after the promoted one are overrides, even if a related service reads them.
        defaults = layers[: layers.index(promoted)] if promoted else ()
        others = await layers_of_others(send, name)
        common = [each for each in layers if each in others and (HOST in each or not promoted)]
        shared = {
            each
            for each in (*defaults, *common)
            if each not in secrets and not is_own_layer(each.encode())
            if name not in each.split("/")
        }
        own = [it for it in layers if it == promoted or it not in (BASE_LAYER, *shared)]
        return cls(name, definition, own, secrets)

    def template(self, name: str = NEW_NAME) -> Definition:
        """Return the definition of a new environment."""
        definition = self.definition
        replacements = {layer: self._replacement(layer, name) for layer in self.own}

        def replaced(layers: Iterable[str]) -> tuple[str, ...]:
            return tuple(dict.fromkeys(replacements.get(each, each) for each in layers))

        return replace(
            definition,
            layers=replaced(definition.layers),
            optional=replaced(definition.optional),
            promoted=replacements.get(definition.promoted, ""),
        )

    def check_separate(self, layers: Iterable[str]) -> None:
        """Raise a ``KvError`` if a new environment's layer overlaps one of the source's own."""
        for layer in layers:
            is_shared = layer in self.definition.layers and layer not in self.own
            if not is_shared and (own := self._overlapping(layer)):
                raise KvError(
                    Code.FAILED_PRECONDITION,
                    f"service {self.name} already reads {own} as its own layer, so changing the "
                    f"new environment would change {self.name}; choose another name or layer",
                )

    def _replacement(self, layer: str, name: str) -> str:
        """Rename the folder that has the service's name, or else use the standard layout."""
        config, local, secrets = own_layers(name)
        is_main = layer == (self.definition.promoted or self.own[0])
        is_secret = layer in self.secrets and layer != self.definition.promoted
        folders = {self.name: name, f"{self.name}-local": f"{name}-local"}
        renamed = "/".join(folders.get(each, each) for each in layer.split("/"))
        # The source's secret policy may not cover the renamed folder.
        loses_mask = is_secret and not is_secrets_layer(layer.encode())
        if not (loses_mask or self._overlapping(renamed)):
            return renamed
        if is_secret:
            return secrets
        if HOST in layer:
            return f"config/{name}-hosts/{HOST}/"
        return config if is_main else local

    def _overlapping(self, layer: str) -> str:
        return next((it for it in self.own if it.startswith(layer) or layer.startswith(it)), "")
