"""Chooses the ranks that put keys in a file's order, changing as few stored ranks as possible."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from kvstore.documents.hints import Hint, in_document_order
from kvstore.documents.ranks import assign_ranks
from kvstore.documents.values import DEPTH_MAX


def is_in_order(order: Sequence[bytes], hints: Mapping[bytes, Hint]) -> bool:
    """Check whether every mapping of the keys' document lists its names as ``order`` does."""
    return not any(misplaced(order, hints))


def misplaced(order: Sequence[bytes], hints: Mapping[bytes, Hint]) -> Iterator[tuple[bytes, bytes]]:
    """Yield each mapping's first path that is later than in ``order``, and its replacement."""
    actual = in_document_order(order, hints)
    if actual == list(order):
        return
    shown = _mappings(actual, hints)
    for path, names in _mappings(order, hints).items():
        for wanted, other in zip(names, shown[path], strict=True):
            if wanted != other:
                yield b"/".join((*path, wanted)), b"/".join((*path, other))
                break


def has_moves(order: Sequence[bytes], stored: Mapping[bytes, Hint]) -> bool:
    """Check whether some stored keys are in another order than the text of their document shows."""
    shown = _mappings(in_document_order(stored, stored), stored)
    for path, names in _mappings(order, stored).items():
        listed = set(names)
        if names != [name for name in shown[path] if name in listed]:
            return True
    return False


def with_new_keys(order: Sequence[bytes], stored: Mapping[bytes, str]) -> dict[bytes, str]:
    """Return ranks that place the new keys, and move no stored one.

    Args:
        order: The keys to rank.
        stored: The rank of each stored key under the prefix, which is empty if it has none.
    """
    ranked = []
    follows_ranked = True
    for key in order:
        if key in stored:
            follows_ranked = bool(stored[key])
        # Keys without a rank come last, so a key that follows one cannot have a rank either.
        if follows_ranked:
            ranked.append(key)
    return _around(ranked, stored, stored)


def reordered(
    order: Sequence[bytes], stored: Mapping[bytes, str], written: Collection[bytes]
) -> dict[bytes, str]:
    """Return increasing ranks, preferring to move the keys that are ``written`` anyway."""
    unwritten = [key for key in order if key not in written]
    ranks = assign_ranks([stored[key] for key in unwritten])
    anchors = {key for key, rank in zip(unwritten, ranks, strict=True) if rank == stored[key]}
    return _around(order, anchors, stored)


def _around(
    order: Sequence[bytes], anchors: Collection[bytes], stored: Mapping[bytes, str]
) -> dict[bytes, str]:
    """Rank each key after the anchor before it. Keys after the last anchor follow all others."""
    followers: defaultdict[str, list[bytes]] = defaultdict(list)
    previous = ""
    pending: list[bytes] = []
    for key in order:
        if key in anchors:
            followers[previous] += pending
            previous, pending = stored[key], []
        else:
            pending.append(key)
    slots: list[str | bytes] = [*followers[""]]
    for rank in sorted(set(stored.values()) - {""}):
        slots += [rank, *followers[rank]]
    slots += pending
    assigned = assign_ranks([slot if isinstance(slot, str) else "" for slot in slots])
    ranks = dict(zip(slots, assigned, strict=True))
    # Ranks that have become too long are renumbered, even those of anchors.
    return {key: ranks[stored[key] if key in anchors else key] for key in order}


def _mappings(
    keys: Iterable[bytes], hints: Mapping[bytes, Hint]
) -> dict[tuple[bytes, ...], list[bytes]]:
    """Return the names of each mapping, by its path."""
    mappings: defaultdict[tuple[bytes, ...], dict[bytes, None]] = defaultdict(dict)
    for key in keys:
        path = tuple(hints[key].names(key))
        for depth, name in enumerate(path[:DEPTH_MAX]):
            mappings[path[:depth]][name] = None
    return {path: list(names) for path, names in mappings.items()}
