"""A startup hook that lets a test look into a process's heap. ``heap.py`` is the other side.

On SIGUSR2, the process runs the command in ``$HEAP_REQUESTS/PID.request``, and writes its result
to ``PID.response``.
"""

import gc
import importlib
import json
import os
import re
import signal
from collections import Counter, deque
from pathlib import Path
from types import FrameType

_CONTAINERS = (dict, list, set, deque)
_BRIEF = re.compile(r"builtins\.traceback|msgspec\.inspect|_get_class_mro")

_found: Counter[str] = Counter()
_seen: list[object] = []


def _label(value: object) -> str:
    if isinstance(value, FrameType):
        return f"frame of {value.f_code.co_qualname}"
    kind = type(value)
    if kind.__name__ in ("method", "function", "coroutine", "generator"):
        return f"{kind.__name__} {getattr(value, '__qualname__', '')}"
    return f"{kind.__module__}.{kind.__qualname__}"


def promote() -> None:
    """Move all live objects to the oldest generation, as time would."""
    if gc.isenabled():
        gc.collect(1)
    else:
        _found.update(_young_cycles())


def census() -> dict[str, int]:
    """Count the objects by type, and the items of containers, whose items may be untracked."""
    # A program that does not tune the collector, such as the agent, also frees old cycles.
    gc.collect(1 if gc.get_freeze_count() else 2)
    objects = gc.get_objects()
    counts = Counter(map(_label, objects))
    for owner in objects:
        kind = type(owner)
        if str(kind.__module__).startswith(("kvstore.", "raft.", "wal.")):
            names = [name for each in kind.__mro__ for name in vars(each).get("__slots__", ())]
            for name in [*names, *getattr(owner, "__dict__", ())]:
                value = None if name.startswith("__") else getattr(owner, name, None)
                if isinstance(value, _CONTAINERS):
                    counts[f"items of {kind.__qualname__}.{name}"] += len(value)
    return counts


def keep_garbage() -> None:
    """Start with no garbage, and collect from now on only by command."""
    # These load on first use, and defining their classes leaves cycles once.
    for name in ("aiohttp.web", "jsonschema"):
        importlib.import_module(name)
    gc.collect()
    gc.disable()


def cycles() -> dict[str, int]:
    """Count the unreachable cycles since the last call, by their shape."""
    found = _found + _young_cycles() + _collect_cycles(2)
    _found.clear()
    return found


def _young_cycles() -> Counter[str]:
    """Count the young cycles that could have become old.

    A young cycle is a leak if a collection runs while it is in use. That is not counted for the
    cycles of exceptions and of msgspec's type inspection, which do not last beyond a callback.
    """
    young = _collect_cycles(1)
    return Counter({shape: count for shape, count in young.items() if not _BRIEF.search(shape)})


def _collect_cycles(generation: int) -> Counter[str]:
    gc.set_debug(gc.DEBUG_SAVEALL)
    gc.collect(generation)
    gc.set_debug(0)
    shapes = _shapes()
    # The garbage is old now, and would be reported again if it were dropped.
    _seen.extend(gc.garbage)
    gc.garbage.clear()
    return shapes


def _shapes() -> Counter[str]:
    objects = {id(each): each for each in gc.garbage}
    edges = {
        key: [id(each) for each in gc.get_referents(value) if id(each) in objects]
        for key, value in objects.items()
    }
    shapes: Counter[str] = Counter()
    reported: set[int] = set()
    for start in edges:
        if start not in reported and (cycle := _shortest_cycle(edges, start)):
            reported.update(cycle)
            labels = [_label(objects[key]) for key in cycle]
            first = labels.index(min(labels))
            shapes[" -> ".join(labels[first:] + labels[:first])] += 1
    return shapes


def _shortest_cycle(edges: dict[int, list[int]], start: int) -> list[int]:
    paths, queue = {start: [start]}, deque([start])
    while queue:
        current = queue.popleft()
        for following in edges[current]:
            if following == start:
                return paths[current]
            if following not in paths:
                paths[following] = [*paths[current], following]
                queue.append(following)
    return []


def _respond(*_: object) -> None:
    stem = Path(os.environ["HEAP_REQUESTS"], str(os.getpid()))
    commands = {each.__name__: each for each in (promote, census, keep_garbage, cycles)}
    result = commands[stem.with_suffix(".request").read_text()]()
    stem.with_suffix(".partial").write_text(json.dumps(result))
    stem.with_suffix(".partial").rename(stem.with_suffix(".response"))


signal.signal(signal.SIGUSR2, _respond)
