"""The settings of a merged document with their keys, and the overrides that may surprise."""

from collections.abc import Callable, Iterator, Sequence
from itertools import chain, islice
from typing import Final, NamedTuple

from kvstore.documents.building import parse_layers
from kvstore.documents.layers import Layer, ParsedLayers, SharedStacks
from kvstore.documents.merging import ItemProblem, Merge, Setting
from kvstore.documents.schema_shape import Shape
from kvstore.util.quoting import counted, escape_bytes, escape_text

WARNINGS_MAX: Final = 1000
_RULE_SETS: Final = {"json": "json and yaml", "properties": "properties", "env": "env and dotenv"}
"""One format for each set of merge rules, and all the formats that share them."""


class Explanation(NamedTuple):
    """The leaves of a merged document in its order, and warnings that quote no value."""

    settings: list[Setting]
    warnings: list[str]


def explain(
    layers: Sequence[Layer],
    shape: Shape,
    format_name: str,
    tick: Callable[[], None],
    shared: SharedStacks | None = None,
    *,
    compares_formats: bool = True,
) -> Explanation:
    """Explain the object that ``assemble`` returns. It takes and raises the same."""
    parsed = parse_layers(layers, shape, tick, shared)
    merge = parsed.merge(format_name)
    problems = map(_item_warning, merge.item_problems)
    disagreements = _disagreements(parsed) if compares_formats and len(layers) > 1 else ()
    warnings = list(islice(chain(problems, disagreements), WARNINGS_MAX + 1))
    if len(warnings) > WARNINGS_MAX:
        warnings[-1] = f"there are more than {WARNINGS_MAX:,} warnings; the rest are omitted"
    return Explanation(parsed.settings(format_name), warnings)


def _item_warning(problem: ItemProblem) -> str:
    item, earlier = _subject(problem.item), _subject(problem.earlier)
    if not problem.dropped_count:
        return f"{item} does not fit the list {earlier}, so it is a separate name; write the list"
    dropped = counted(problem.dropped_count, "other value")
    return f"{item} drops {dropped} of the list {earlier}; to keep all, write the whole list"


def _disagreements(parsed: ParsedLayers) -> Iterator[str]:
    """Describe each value that a later layer overrides in some formats only."""
    merges = {formats: parsed.merge(name) for name, formats in _RULE_SETS.items()}
    try:
        results = {formats: _by_origin(merge) for formats, merge in merges.items()}
    except ValueError as error:
        yield f"the flat formats cannot merge these layers: {error}"
        return
    settings = {**each for each in results.values()}
    nulls = {each.path for each in settings.values() if each.value is None}
    for origin, setting in settings.items():
        missing = ", ".join(formats for formats, result in results.items() if origin not in result)
        if not missing or any(setting.path[:end] in nulls for end in range(len(setting.path))):
            continue
        has_replaced_section = any(len(it.path) > len(setting.path) for it in setting.overrides)
        if setting.value is None and has_replaced_section:
            effect = f"hides an earlier section, except in {missing}"
            yield f"{_subject(setting)} is null, which {effect}"
        else:
            yield (
                f"{_subject(setting)} has no effect in {missing}, but has in the other formats; "
                "give it the same spelling and nesting in every layer"
            )


def _by_origin(merge: Merge) -> dict[tuple[str, tuple[bytes, ...]], Setting]:
    values = (each for each in merge.settings() if each.value != {} and not each.is_bare)
    return {(each.name, each.keys): each for each in values}


def _subject(setting: Setting) -> str:
    """Name a setting's key, and its property if the key holds a whole file."""
    key, name = escape_bytes(setting.keys[0][:200]), escape_text(setting.name[:200])
    return key if key.replace("/", ".").endswith(name) else f"{name} in {key}"
