"""The warnings about deleted keys whose files are still in their programs' folders."""

from collections.abc import Collection, Sequence

import kvstore.types as t
from kvstore.client.lowlevel import run
from kvstore.errors import KvError
from kvstore.rollouts.api import RolloutApi
from kvstore.types.reports import KEPT_FILES_MAX
from kvstore.util.quoting import some_of


def check_deletions(
    api: RolloutApi, prefix: bytes, changes: Sequence[t.RolloutChange]
) -> list[str]:
    """Return the warnings for a change that the instances have applied."""
    deleted = {each.key for each in changes if each.deleted}
    if not deleted:
        return []
    try:
        return describe_kept_files(run(api.status(prefix)).instances, deleted)
    except KvError as error:
        return [
            f"cannot check that the deletions took effect: {error}; see 'kvstore rollout status'"
        ]


def describe_kept_files(
    instances: Sequence[t.InstanceReport], deleted: Collection[bytes]
) -> list[str]:
    """Return one warning for each group of instances that keep the same files of deleted keys."""
    groups: dict[str, list[str]] = {}
    for instance in instances:
        names = [
            name
            for name in instance.kept_files
            if any(prefix + name.encode() in deleted for prefix in instance.prefixes)
        ]
        if names:
            more = " and possibly more files" if len(names) == KEPT_FILES_MAX else ""
            groups.setdefault(", ".join(sorted(names)) + more, []).append(instance.display_name)
    return [
        f"the deletion did not remove {files} on {some_of(group)}; links, edited files and a "
        "machine's own files stay, so remove them there and reload the program"
        for files, group in groups.items()
    ]
