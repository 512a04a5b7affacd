"""The warnings about a fleet's unreadable files, which name each problem once."""

from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Final

from kvstore.types.file_access import ACCESS_PATHS_MAX, FileAccess
from kvstore.types.reports import InstanceReport
from kvstore.util.quoting import some_of

WARNINGS_MAX: Final = 5
"""How many different problems are described."""

HIDDEN_WORKERS_WARNING: Final = (
    "only its owner can read a secret file, but a program gets a new one from this write, and its "
    "workers run as another user; that is harmless if only root reads the file, as is usual for a "
    "TLS key; if the workers read it, as is usual for a password file, then on each of the "
    "program's machines, run: chgrp WORKERS_GROUP FILE && chmod 640 FILE (the details are hidden, "
    "because you may not read all of its prefixes; see "
    "docs/reference/programs.md#files-that-workers-cannot-read)"
)
"""Replaces ``worker_warnings`` for instances that a writer may not see. It quotes no report."""

type _Describe = Callable[[FileAccess, list[bytes]], str]
"""Returns the problem of an instance with this access and these prefixes, or an empty string."""


def unreadable_warnings(instances: Iterable[InstanceReport]) -> list[str]:
    """Warn about the files that the programs of some instances cannot read."""
    return _grouped(_main_processes(instances), lambda access, _: access.warning())


def secret_warnings(
    instances: Iterable[InstanceReport], keys: Sequence[bytes], new_keys: Sequence[bytes] = ()
) -> list[str]:
    """Warn about the programs that will be unable to read the files of some secret keys.

    Args:
        instances: The reports to consider.
        keys: The keys that become secret, or that are secret and get a value.
        new_keys: Those of them that do not exist yet.
    """
    describe = _for_keys(FileAccess.secret_warning, keys, new_keys)
    return _grouped(_main_processes(instances), describe)


def worker_warnings(
    instances: Iterable[InstanceReport], keys: Sequence[bytes], new_keys: Sequence[bytes] = ()
) -> list[str]:
    """Warn about the workers that lose access to the files of some keys.

    Most secret files are read only by a main process that stays root. So only the command that
    makes a file private warns about workers, and no later write or status does.

    Args:
        instances: The reports to consider.
        keys: The keys that become secret, or that are created as secrets.
        new_keys: Those of them that the write creates.
    """
    workers = ((each, access) for each in instances for access in each.worker_access)
    return _grouped(workers, _for_keys(FileAccess.worker_warning, keys, new_keys))


def _main_processes(
    instances: Iterable[InstanceReport],
) -> Iterable[tuple[InstanceReport, FileAccess]]:
    return ((each, each.file_access) for each in instances if each.file_access is not None)


def _for_keys(
    warning: Callable[[FileAccess, list[str], Collection[str]], str],
    keys: Sequence[bytes],
    new_keys: Sequence[bytes],
) -> _Describe:
    """Return a function that gives ``warning`` the keys of an instance, without their prefixes."""
    ordered, new = sorted(keys), set(new_keys)

    def describe(access: FileAccess, prefixes: list[bytes]) -> str:
        files = [
            (key, key[len(prefix) :].decode(errors="replace"))
            for prefix in prefixes
            for key in _first_keys(ordered, prefix)
        ]
        missing = {name for key, name in files if key in new}
        return warning(access, [name for _, name in files], missing)

    return describe


def _first_keys(ordered: Sequence[bytes], prefix: bytes) -> list[bytes]:
    """Return enough keys of a layer to fill a warning, even if it skips all that a report lists.

    Each host may have its own layer, so scanning all keys for each would stall a member.
    """
    start = bisect_left(ordered, prefix)
    return [key for key in ordered[start : start + 3 * ACCESS_PATHS_MAX] if key.startswith(prefix)]


def _grouped(
    accesses: Iterable[tuple[InstanceReport, FileAccess]], describe: _Describe
) -> list[str]:
    groups: dict[str, list[str]] = {}
    known: dict[tuple[str, tuple[bytes, ...]], str] = {}
    for instance, access in accesses:
        # A fleet has many instances with the same report.
        situation = repr(access), tuple(instance.prefixes)
        if situation not in known:
            known[situation] = describe(access, instance.prefixes)
        if problem := known[situation]:
            groups.setdefault(problem, []).append(instance.display_name)
    problems = list(groups.items())
    warnings = [f"{some_of(names)}: {problem}" for problem, names in problems[:WARNINGS_MAX]]
    if others := [*names for _, names in problems[WARNINGS_MAX:]]:
        warnings.append(f"{some_of(others)}: the same applies to other files or users")
    return warnings
