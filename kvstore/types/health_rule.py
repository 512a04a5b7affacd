"""The one rule for an instance's health. Lookups, rollouts, commands and the console all use it.

Its *status* combines the results of its health checks:

============================================  ================================================
Gateways that have a result                   Status
============================================  ================================================
most pass, or most fail                       theirs
as many pass as fail                          failing if its own check fails, else passing
none, but one is about to check               failing if its own check fails, else starting
none                                          that of its own check, else unchecked
============================================  ================================================

A gateway that has lost the store counts only if no other runs, and only for its failures.

Its *state* adds the requests that it serves: an instance that passes is ``ejected`` if half of the
gateways avoid it because its requests have failed.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from typing import Final

import msgspec
from msgspec.structs import replace

from kvstore.types.base import KeyValue
from kvstore.types.omitted_keys import OmittedKeys, key_digest
from kvstore.types.prefixes import GATEWAYS, SERVICES_TEXT
from kvstore.types.reports import HEALTH_EJECTED, HEALTH_FAILING, HEALTH_PASSING, HEALTH_STARTING
from kvstore.types.service_health import (
    FAILING,
    KEPT,
    PASSING,
    STARTING,
    UNCHECKED,
    registered_status,
)

SHORT_HOSTS: Final = GATEWAYS + b"short-hosts"
"""The only key there that is no record. Gateways may write under no other prefix."""


class CheckResults(msgspec.Struct, frozen=True):
    """The fields of a gateway's status (``client/discovery/gateway_status.py``) about health."""

    revisions: dict[str, int] = {}
    aside: frozenset[str] = frozenset()
    unhealthy: frozenset[str] = frozenset()
    starting: frozenset[str] = frozenset()
    expired: dict[str, str] | None = None
    stale: str = ""
    is_truncated: bool = False
    omitted: OmittedKeys | None = None

    @property
    def is_complete(self) -> bool:
        """Whether the process identifies all instances that fail or await their first check."""
        return not (self.omitted or self).is_truncated

    @property
    def applied(self) -> int:
        """The revision up to which the process knows the instances."""
        return self.revisions.get(SERVICES_TEXT, 0)

    def fails(self, key: str) -> bool:
        """Return whether an instance, given by its key or that key's digest, fails its check."""
        omitted = self.omitted
        return key in self.unhealthy or (omitted is not None and _digest(key) in omitted.unhealthy)

    def passes(self, key: str, created: int) -> bool:
        """Return whether the process has checked an instance successfully."""
        omitted = self.omitted
        starts = key in self.starting or (omitted is not None and _digest(key) in omitted.starting)
        return created <= self.applied and self.is_complete and not (starts or self.fails(key))


def _digest(key: str) -> str:
    return key_digest(key) if key.startswith(SERVICES_TEXT) else key


_decode: Final = msgspec.json.Decoder(CheckResults).decode


def results_in(record: KeyValue) -> CheckResults | None:
    """Parse a gateway's record. One without a lease is a copy, which no gateway updates."""
    try:
        return _decode(record.value) if record.lease else None
    except ValueError, RecursionError:
        return None


class Verdicts(msgspec.Struct, frozen=True, cache_hash=True):
    """Everything that determines the statuses of some instances, apart from their registrations.

    Attributes:
        failing: The keys that most gateways with a result fail.
        starting: The keys for which no gateway has a result yet.
        revision: Instances that were created after it await their first check.
        is_complete: Whether the other instances pass: a gateway runs, and its lists are complete.
        tied: The keys that as many gateways pass as fail.
        last_failing: The keys that a gateway failed when it lost the store.
        own_passing: The key and lease of each registration that passes its own check.
        own_failing: The same for those that fail it.
        kept: The kept instances, in key order.
        digests: The members of ``failing``, ``starting`` and ``tied`` that are digests of keys,
            because no gateway had room for the keys themselves.
    """

    failing: frozenset[bytes] = frozenset()
    starting: frozenset[bytes] = frozenset()
    revision: int = 0
    is_complete: bool = False
    tied: frozenset[bytes] = frozenset()
    last_failing: frozenset[bytes] = frozenset()
    own_passing: frozenset[tuple[bytes, int]] = frozenset()
    own_failing: frozenset[tuple[bytes, int]] = frozenset()
    kept: tuple[KeyValue, ...] = ()
    digests: frozenset[bytes] = frozenset()

    def status_of(self, item: KeyValue) -> str:
        """Return the status of a key under ``services/``, or of one of ``kept``."""
        key = item.key
        status = registered_status(key, item.value)
        if status != UNCHECKED:
            return status
        if not item.create_revision:
            return KEPT
        name = self._name_of(key) if self.digests else key
        if name in self.failing:
            return FAILING
        is_new = name in self.starting or (
            self.is_complete and item.create_revision > self.revision
        )
        if self.is_complete and not is_new and name not in self.tied:
            return PASSING
        if (key, item.lease) in self.own_failing:
            return FAILING
        if is_new:
            return STARTING
        if name in self.tied or (key, item.lease) in self.own_passing:
            return PASSING
        return FAILING if key in self.last_failing else UNCHECKED

    def _name_of(self, key: bytes) -> bytes:
        digest = key_digest(key.decode(errors="replace")).encode()
        return digest if digest in self.digests else key

    def within(self, prefix: bytes, newest: int) -> Verdicts:
        """Return the part about the keys under a prefix that were created up to a revision.

        It stays equal while only other services change, unless there are digests.
        """
        revision = min(self.revision, newest)
        if self.digests or not (self.failing or self.starting or self.tied):
            return replace(self, revision=revision)
        return replace(
            self,
            failing=_under(self.failing, prefix),
            starting=_under(self.starting, prefix),
            tied=_under(self.tied, prefix),
            revision=revision,
        )


@lru_cache(1024)
def _under(keys: frozenset[bytes], prefix: bytes) -> frozenset[bytes]:
    return frozenset(key for key in keys if key.startswith(prefix))


def combine(processes: Mapping[bytes, CheckResults], created: Callable[[bytes], int]) -> Verdicts:
    """Return the gateways' verdicts.

    Args:
        processes: The results of each gateway process, by the key of its record.
        created: Returns the revision at which an instance was created.
    """
    groups = _by_gateway(processes)
    if not groups:
        return Verdicts(last_failing=failed_by_most(list(processes.values())))
    failing, starting, tied = set[bytes](), set[bytes](), set[bytes]()
    names = {*(each.unhealthy | each.starting) for group in groups for each in group}
    omitted = [each.omitted for group in groups for each in group if each.omitted]
    digests = {*(each.unhealthy | each.starting) for each in omitted}
    if digests:
        digests.difference_update(map(key_digest, names))
    for name in names | digests:
        key = name.encode()
        revision = 0 if name in digests else created(key)
        fails = sum(any(each.fails(name) for each in group) for group in groups)
        passes = sum(all(each.passes(name, revision) for each in group) for group in groups)
        if fails > passes:
            failing.add(key)
        elif fails == passes:
            (tied if fails else starting).add(key)
    complete = [group for group in groups if all(each.is_complete for each in group)]
    applied = max((min(each.applied for each in group) for group in complete), default=0)
    return Verdicts(
        frozenset(failing),
        frozenset(starting),
        applied,
        bool(complete),
        frozenset(tied),
        digests=frozenset(map(str.encode, digests)),
    )


def ejections(processes: Mapping[bytes, CheckResults]) -> frozenset[bytes]:
    """Return the keys of the instances that half of the gateways avoid.

    A gateway whose check of an instance fails may be cut off from it. It has no vote on that
    instance, unless most gateways agree.
    """
    groups, ejected = _by_gateway(processes), set[bytes]()
    for name in {*each.aside for group in groups for each in group}:
        voters = [group for group in groups if not any(each.fails(name) for each in group)]
        votes = sum(any(name in each.aside for each in group) for group in voters)
        if 2 * len(voters) < len(groups) or 2 * votes >= len(voters):
            ejected.add(name.encode())
    return frozenset(ejected)


def state_of(status: str, *, is_ejected: bool) -> str:
    """Return an instance's state, which is empty if nobody reports the result of its check."""
    if status == FAILING:
        return HEALTH_FAILING
    if is_ejected:
        return HEALTH_EJECTED
    return {STARTING: HEALTH_STARTING, UNCHECKED: ""}.get(status, HEALTH_PASSING)


def _by_gateway(processes: Mapping[bytes, CheckResults]) -> list[list[CheckResults]]:
    """Group the processes that follow the store. Each gateway has one vote."""
    gateways: dict[bytes, list[CheckResults]] = {}
    for key, results in processes.items():
        if not results.stale:
            gateways.setdefault(key.removeprefix(GATEWAYS).partition(b"/")[0], []).append(results)
    return list(gateways.values())


def failed_by_most(processes: Sequence[CheckResults]) -> frozenset[bytes]:
    """Return the keys of the instances that more than half of the processes fail."""
    return frozenset(
        name.encode()
        for name in {*each.unhealthy for each in processes}
        if 2 * sum(each.fails(name) for each in processes) > len(processes)
    )
