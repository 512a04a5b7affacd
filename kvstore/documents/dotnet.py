"""The further overrides of the format ``dotnet``, whose readers reject a name that appears twice.

.NET joins nested names and indexes with colons, and ignores their case, so ``Cache:URL`` and
``Cache: {Url}`` are one name. The result keeps the spelling of the later layer.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from kvstore.documents.merging import Setting
from kvstore.documents.properties import dotnet_name, shown

DOTNET: Final = "dotnet"

_OVERRIDDEN: Final = object()


def dotnet_settings(
    settings: Sequence[Setting], layer_of: Mapping[bytes, int], tick: Callable[[], None]
) -> list[Setting]:
    """Omit the values that a later layer sets in another spelling.

    Args:
        settings: The result of the merge for ``json``.
        layer_of: The position of each key's layer.
        tick: Called for each step of the work. It may raise to stop it.

    Raises:
        ValueError: One layer has two values for a name.
    """
    owners: dict[str, tuple[Setting, Any]] = {}
    results = {setting.path: setting for setting in settings}

    def remainder(setting: Setting, name: str, value: Any) -> Any:
        """Claim the names in a value, and return the part that no later layer has claimed."""
        tick()
        if name in owners:
            owner, other = owners[name]
            if layer_of[owner.keys[0]] == layer_of[setting.keys[0]] and other != value:
                raise ValueError(
                    f"{shown(owner.path)} and {shown(setting.path)} set the same name in .NET; "
                    "rename or delete one"
                )
            if owner is not setting and owner.path in results:
                results[owner.path] = results[owner.path].overriding([setting])
            return _OVERRIDDEN
        owners[name] = setting, value
        if not (value and isinstance(value, dict | list)):
            return value
        children = value.items() if isinstance(value, dict) else enumerate(value)
        kept = {}
        for step, child in children:
            part = remainder(setting, f"{name}:{dotnet_name([str(step)])}", child)
            if part is not _OVERRIDDEN:
                kept[str(step)] = part
        # A list that has lost an item becomes an object, so that the others keep their indexes.
        is_whole_list = isinstance(value, list) and len(kept) == len(value)
        return list(kept.values()) if is_whole_list else kept or _OVERRIDDEN

    for setting in sorted(settings, key=lambda each: -layer_of[each.keys[0]]):
        value = remainder(setting, dotnet_name(setting.path), setting.value)
        if value is _OVERRIDDEN:
            del results[setting.path]
        else:
            results[setting.path] = setting._replace(value=value)
    return list(results.values())
