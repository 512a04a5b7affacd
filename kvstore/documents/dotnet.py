"""The further overrides of the format ``dotnet``, whose readers reject a name that appears twice.

.NET joins nested names and indexes with colons, and ignores their case, so ``Cache:URL`` and
``Cache: {Url}`` are one name. The result keeps the spelling of the later layer.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

lazy from kvstore.documents.merging import Setting
lazy from kvstore.documents.properties import Path, dotnet_name, shown

DOTNET: Final = "dotnet"

_OVERRIDDEN = sentinel("_OVERRIDDEN")


def beside_lists(
    layers: Sequence[Sequence[Setting]], tick: Callable[[], None]
) -> list[list[Setting]]:
    """Respell the names below an earlier layer's list with colons, for the merge.

    In JSON, the object in ``Hosts: {"1": b}`` would replace the list. In .NET, it sets one item,
    as ``Hosts:1`` does.
    """
    lists: set[Path] = set()
    result = []
    for layer in layers:
        result.append([_beside(each, lists, tick) for each in layer] if lists else list(layer))
        lists.update(each.path for each in layer if isinstance(each.value, list))
    return result


def _beside(setting: Setting, lists: set[Path], tick: Callable[[], None]) -> Setting:
    tick()
    path = setting.path
    for end in range(1, len(path)):
        if path[:end] in lists:
            return setting._replace(path=(*path[: end - 1], ":".join(path[end - 1 :])))
    return setting


def dotnet_settings(
    settings: Sequence[Setting], layer_of: Mapping[bytes, int], tick: Callable[[], None]
) -> list[Setting]:
    """Omit the values that a later layer sets in another spelling.

    Args:
        settings: The result of merging ``beside_lists`` by the rules of ``json``.
        layer_of: The position of each key's layer.
        tick: Called for each step of the work. It may raise to stop it.

    Raises:
        ValueError: One layer has two values for a name.
    """
    results = {setting.path: setting for setting in settings}
    claims = _Claims(results, layer_of, tick)
    for setting in sorted(settings, key=lambda each: -layer_of[each.keys[0]]):
        value = claims.remainder(setting, dotnet_name(setting.path), setting.value)
        if value is _OVERRIDDEN:
            del results[setting.path]
        else:
            results[setting.path] = setting._replace(value=value)
    return list(results.values())


class _Claims:
    """The setting that owns each .NET name. Its entry in ``results`` records what it overrides."""

    def __init__(
        self, results: dict[Path, Setting], layer_of: Mapping[bytes, int], tick: Callable[[], None]
    ) -> None:
        self._results = results
        self._layer_of = layer_of
        self._tick = tick
        self._owners: dict[str, tuple[Setting, Any]] = {}

    def remainder(self, setting: Setting, name: str, value: Any) -> Any:
        """Claim the names in a value, and return the part that no later layer has claimed."""
        self._tick()
        if name in self._owners:
            owner, other = self._owners[name]
            if self._layer_of[owner.keys[0]] == self._layer_of[setting.keys[0]] and other != value:
                raise ValueError(
                    f"{shown(owner.path)} and {shown(setting.path)} set the same name in .NET; "
                    "rename or delete one"
                )
            if owner is not setting and owner.path in self._results:
                self._results[owner.path] = self._results[owner.path].overriding([setting])
            return _OVERRIDDEN
        self._owners[name] = setting, value
        if not (value and isinstance(value, dict | list)):
            return value
        children = value.items() if isinstance(value, dict) else enumerate(value)
        kept = {}
        for step, child in children:
            part = self.remainder(setting, f"{name}:{dotnet_name([str(step)])}", child)
            if part is not _OVERRIDDEN:
                kept[str(step)] = part
        # A list that has lost an item becomes an object, so that the others keep their indexes.
        is_whole_list = isinstance(value, list) and len(kept) == len(value)
        return list(kept.values()) if is_whole_list else kept or _OVERRIDDEN
