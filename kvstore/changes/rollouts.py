"""The rollouts and instances that a command must account for when it reads or changes keys."""

from collections.abc import AsyncIterator, Iterator, Sequence
from typing import TYPE_CHECKING, NamedTuple

import kvstore.types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.types import calls
from kvstore.util.prefixes import common_prefix
from kvstore.util.quoting import command, counted, escape_bytes, escape_text, some_of
lazy from kvstore.client.settings.config_view import is_unsupported

if TYPE_CHECKING:
    from kvstore.changes.consequences import KeyChanges
    from kvstore.changes.send import Send


class PrefixActivity(NamedTuple):
    """The reasons why instances may not be running the stored values of a prefix.

    Attributes:
        rollouts: The rollouts in progress that change a key under the prefix.
        rejecting: The instances that rejected the stored values.
        file_layers: The prefixes whose keys an instance reads as files.
        instance_layers: The distinct layer lists of the instances.
    """

    rollouts: tuple[t.Rollout, ...] = ()
    rejecting: tuple[t.InstanceReport, ...] = ()
    file_layers: tuple[bytes, ...] = ()
    instance_layers: Sequence[Sequence[bytes]] = ()

    @classmethod
    async def read(cls, send: Send, prefix: bytes) -> PrefixActivity:
        """Read what the caller may see. etcd and learners report nothing."""
        try:
            status = await send(calls.ROLLOUT_STATUS, t.RolloutStatusRequest(prefix))
        except KvError as error:
            hidden = (ErrorKind.PERMISSION_DENIED, ErrorKind.NOT_SUPPORTED_FOR_LEARNER)
            if is_unsupported(error) or any(kind.matches(error) for kind in hidden):
                return cls()
            raise
        return cls.of(status, prefix)

    @classmethod
    def of(cls, status: t.RolloutStatusResponse, prefix: bytes) -> PrefixActivity:
        """Select the parts of a status that concern a prefix."""
        file_layers = {it for each in status.instances if each.reads_files for it in each.prefixes}
        return cls(
            tuple(each for each in status.rollouts if each.in_progress and changes(each, prefix)),
            tuple(each for each in status.instances if each.error and not each.rollout),
            tuple(sorted(file_layers)),
            sorted({tuple(each.prefixes) for each in status.instances}),
        )

    def warnings(self) -> Iterator[str]:
        """Yield one line for each rollout, and one for the rejecting instances."""
        yield from map(describe, self.rollouts)
        if self.rejecting:
            names = some_of([escape_text(each.display_name) for each in self.rejecting])
            yield (
                f"{counted(len(self.rejecting), 'instance')} rejected the stored values: {names}; "
                "see 'kvstore rollout status'"
            )


def changes(rollout: t.Rollout, prefix: bytes) -> bool:
    """Return whether a rollout changes a key under a prefix."""
    return any(change.key.startswith(prefix) for change in rollout.changes)


def state_of(rollout: t.Rollout) -> str:
    """Return a rollout's state in words."""
    return rollout.state_name.replace("_", " ")


def next_steps(rollout: t.Rollout) -> str:
    """Name the commands that continue or end a rollout in progress."""
    prefix = command(rollout.prefix)
    abort = f"kvstore rollout abort {prefix}"
    if rollout.awaits_approval:
        return f"have another user run: kvstore rollout approve {prefix}, or run: {abort}"
    if rollout.state is t.RolloutState.RUNNING:
        return f"wait for it, or run: {abort}"
    return f"run: kvstore rollout resume {prefix}, or: {abort}"


def describe(rollout: t.Rollout) -> str:
    """Describe a rollout in progress, its effect, and how to end it."""
    keys = some_of([escape_bytes(change.key) for change in rollout.changes])
    effect = f"will change {keys}"
    if rollout.canaries:
        effect = f"has given {counted(len(rollout.canaries), 'instance')} other values for {keys}"
    return f"{_subject(rollout)} is {state_of(rollout)}, and {effect}; {next_steps(rollout)}"


def abort_warning(rollout: t.Rollout) -> str:
    """Return the warning about writing one of a rollout's keys."""
    return f"{_subject(rollout)} is {state_of(rollout)}, and a direct write of its keys aborts it"


async def write_warnings(send: Send, writes: KeyChanges) -> AsyncIterator[str]:
    """Yield a warning for each rollout whose prefix the writes touch."""
    keys = [put.key for put in writes.puts]
    keys += [key for each in writes.deletes for key in (each.key, each.range_end) if key]
    if not keys:
        return
    request_prefix = common_prefix(keys)
    for rollout in (await PrefixActivity.read(send, request_prefix)).rollouts:
        if any(_is_written(change, writes) for change in rollout.changes):
            yield abort_warning(rollout)
        elif not rollout.prefix or writes.touches(rollout.prefix):
            yield describe(rollout)


def _is_written(change: t.RolloutChange, writes: KeyChanges) -> bool:
    if any(put.key == change.key for put in writes.puts):
        return True
    # Deleting a key that does not exist writes nothing.
    deleted = (low for low, _ in writes.deleted_under(change.key))
    return bool(change.base_revision) and change.key in deleted


def _subject(rollout: t.Rollout) -> str:
    return f"the rollout of '{escape_bytes(rollout.prefix)}'"
