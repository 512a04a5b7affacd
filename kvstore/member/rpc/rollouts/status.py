"""The listing of instances and rollouts, limited to what the caller may read."""

import re
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from kvstore import types as t
from kvstore.member.rpc.batches import check_count
from kvstore.member.rpc.readers.report_index import ReportIndex
from kvstore.member.rpc.records.departures import Departures
from kvstore.member.rpc.records.rollouts import (
    CHECKS,
    EXITS,
    HISTORY,
    RESULTS,
    ROLLOUTS,
    StoredRollout,
    report_in,
    rollout_in,
)
from kvstore.member.rpc.rollouts import history
from kvstore.member.rpc.rollouts.gateway_reports import GatewayReports
from kvstore.member.rpc.rollouts.routed import RoutedServices, Routing
from kvstore.member.rpc.rollouts.waits import Waits
from kvstore.member.rpc.rollouts.workers import merged
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.member.rpc.visibility import Visibility
from kvstore.store.auth.authorize import Identity, read_coverage
from kvstore.store.auth.ranges import Coverage
from kvstore.store.mvcc.keyrange import prefix_end
from kvstore.store.mvcc.value_types import current_hint
from kvstore.types.prefixes import GATEWAYS, ROUTES
from kvstore.types.service_health import DRAINING, registered_status
from kvstore.util.time_slicing import Budget, Sliced
lazy from kvstore.routes.services.instances import ServiceInstance, read_instance

_STEP: Final = 32
_MAPPING: Final = re.compile(rb"\A\s*\{|:(\s|\Z)")
"""Matches the start of anything that may be a JSON or YAML mapping."""

type States = Callable[[Sequence[t.KeyValue]], list[str]]
"""Returns the current states of registered instances, by the rule that lookups use."""


class StatusReader:
    """Reads instances and rollouts for one authorized caller."""

    def __init__(
        self,
        access: SystemAccess,
        identity: Identity,
        index: ReportIndex,
        states: States,
        gateways: GatewayReports,
        routed: RoutedServices,
        waits: Waits,
    ) -> None:
        self._access = access
        self._index = index
        self._states = states
        self._gateways = gateways
        self._routed = routed
        self._waits = waits
        self._readable: Coverage = read_coverage(access.backend.machine.auth, identity)
        self._visibility = Visibility(access.backend.machine.auth, identity)
        self._hides_instances = False
        """Whether an instance was omitted because it is another team's."""

    async def status(self, request: t.RolloutStatusRequest) -> t.RolloutStatusResponse:
        """List the instances and rollouts under a prefix, at one revision."""
        access = self._access
        check_count(request.keys, access.backend.config.max_txn_ops)
        keys = await self._index.keys(request.prefix)
        revision = access.store.revision
        stored = await access.rollouts(ROLLOUTS, [request.prefix], revision)
        stored += await access.rollouts(RESULTS, [request.prefix], revision)
        rollouts = [
            self.describe(each, revision) for each in stored if _is_near(each, request.prefix)
        ]
        for rollout in rollouts:
            if request.values and rollout.in_progress:
                changes = rollout.changes
                rollout.changes = [self._with_value(c, revision, request.reveal) for c in changes]
        reports, exits = await access.sliced(partial(self._list, request, keys, revision))
        instances = sorted(merged(reports, exits), key=lambda report: report.name)
        self._add_overriding(request.keys, instances, stored)
        if registered := [each for each in instances if each.registration]:
            # Only the choice of canaries needs the routes, and its requests name the changed keys.
            reads_routes = request.keys and self._visibility.may_read([ROUTES])
            routing = await self._routed.read() if reads_routes else Routing()
            read = t.RangeRequest(GATEWAYS, prefix_end(GATEWAYS))
            self._gateways.update((await access.read(read)).kvs)
            await access.sliced(partial(self._add_health, registered, routing))
        visible = [rollout for rollout in rollouts if rollout.changes]
        header = access.backend.header(revision)
        skipped = self._visibility.skipped(request.prefix, hides=self._hides_instances)
        return t.RolloutStatusResponse(header, instances, visible, exits, skipped=skipped)

    async def history(self, request: t.RolloutStatusRequest) -> t.RolloutStatusResponse:
        """List the rollouts in progress and the last finished ones, newest first."""
        access, prefix = self._access, request.prefix
        revision = access.store.revision
        current = await access.rollouts(ROLLOUTS, [prefix], revision)
        records: dict[int, t.KeyValue | StoredRollout] = {}
        results = await access.rollouts(RESULTS, [prefix], revision)
        for result in self._recent(results, prefix):
            # Version 0.3.0 wrote only the result, which has no values.
            changes = [replace(each, truncated=True) for each in result.rollout.changes]
            bare = result._replace(rollout=replace(result.rollout, changes=changes))
            records[result.record.mod_revision] = bare
            kept = await history.entries(access, result.rollout.prefix, revision)
            records |= {each.mod_revision: each for each in kept}
        current.sort(key=lambda each: -each.record.create_revision)
        candidates = [*current, *(records[each] for each in sorted(records, reverse=True))]
        rollouts = await access.sliced(partial(self._newest, request, candidates, revision))
        header, skipped = access.backend.header(revision), self._visibility.skipped(prefix)
        if sum(not each.in_progress for each in rollouts) == t.ROLLOUTS_KEPT:
            skipped.append(t.SKIPPED_LIMIT)
        return t.RolloutStatusResponse(header, rollouts=rollouts, skipped=skipped)

    def _recent(self, results: list[StoredRollout], prefix: bytes) -> Iterator[StoredRollout]:
        """Yield the results of the prefixes that can contribute to a history, newest first.

        A prefix's entries are no newer than its result, so a large fleet has few such prefixes.
        """
        listed = 0
        for result in sorted(results, key=lambda each: -each.record.mod_revision):
            own = result.rollout.prefix
            if self._visibility.lists(prefix, [own]):
                yield result
                listed += own.startswith(prefix) and self._visibility.may_read([own])
            if listed == t.ROLLOUTS_KEPT:
                return

    def _newest(
        self,
        request: t.RolloutStatusRequest,
        candidates: list[t.KeyValue | StoredRollout],
        revision: int,
        budget: Budget,
    ) -> Sliced[list[t.Rollout]]:
        """Describe the candidates that the caller may see, up to the limit of finished ones."""
        machine = self._access.backend.machine
        rollouts: list[t.Rollout] = []
        finished = 0
        for each in candidates:
            if budget.spent():
                yield
            stored = each if isinstance(each, StoredRollout) else rollout_in(each, HISTORY)
            if stored is None:
                continue
            rollout = self.describe(stored, revision)
            is_near = any(change.key.startswith(request.prefix) for change in rollout.changes)
            if not is_near and not (
                rollout.omitted_changes and self._visibility.may_read([rollout.prefix])
            ):
                continue
            if rollout.in_progress:
                # Excerpts are no basis for an approval.
                rollout = replace(history.summarized(machine, rollout), digest="")
            rollout.changes = [self._listed(c, values=request.values) for c in rollout.changes]
            rollouts.append(rollout)
            finished += not rollout.in_progress
            if finished == t.ROLLOUTS_KEPT:
                break
        return rollouts

    def _listed(self, change: t.RolloutChange, *, values: bool) -> t.RolloutChange:
        if not values:
            return t.RolloutChange(change.key, change.base_revision, change.deleted)
        # The key may have become secret since.
        policies = self._access.backend.machine.policies
        is_secret = t.is_secret_value(policies, change.key, change.old_value, change.value)
        return history.masked_change(change) if is_secret else change

    def describe(self, stored: StoredRollout, revision: int = 0) -> t.Rollout:
        """Return a rollout with its current state, and the changes that the caller may read."""
        store = self._access.store
        rollout = self._visibility.rollout(stored.rollout)
        rollout.time = store.time_of(rollout.revision)
        rollout.state, rollout.author = stored.state(store, revision), None
        rollout.guarded_kinds = []
        if rollout.awaits_approval and len(rollout.changes) == len(stored.rollout.changes):
            rollout.digest = stored.digest()
        if rollout.in_progress and (check := store.get(CHECKS + rollout.prefix, revision)):
            rollout.check_run = check.mod_revision
        return rollout

    def _with_value(self, change: t.RolloutChange, revision: int, reveal: bool) -> t.RolloutChange:
        store = self._access.store
        records = [
            store.get(key, revision) for key in (t.CANDIDATES_PREFIX + change.key, change.key)
        ]
        values = [None if each is None else each.value for each in records]
        is_secret = not reveal and t.is_secret_value(store.policies, change.key, *values)
        value, old_value = (b"" if it is None else t.MASK if is_secret else it for it in values)
        old_hint = current_hint(store, change.key)
        return replace(
            change, value=value, masked=is_secret, old_value=old_value, old_hint=old_hint
        )

    def _add_health(
        self,
        instances: list[t.InstanceReport],
        routing: Routing,
        budget: Budget,
    ) -> Sliced[None]:
        store = self._access.store
        for count, each in enumerate(instances, 1):
            if not count % _STEP and budget.spent():
                yield
            if (item := store.get(each.registration.encode())) is not None:
                [state] = self._states([item])
                each.health = self._gateways.health_of(store, each.registration, state)
                each.health.is_drained = registered_status(item.key, item.value) == DRAINING
                each.health.is_standby = each.affected and _is_standby(item, routing)
            else:
                departures = Departures(self._access.backend.machine, store.revision)
                each.departure = departures.manner(each.registration.encode())

    def _list(
        self, request: t.RolloutStatusRequest, keys: list[bytes], revision: int, budget: Budget
    ) -> Sliced[tuple[list[t.InstanceReport], list[t.InstanceReport]]]:
        """Read the reports of live processes, and those of processes that have exited."""
        instances: list[t.InstanceReport] = []
        exits: list[t.InstanceReport] = []
        # Whether instances with these prefixes are listed, fully readable, and affected.
        known: dict[tuple[bytes, ...], tuple[bool, bool, bool]] = {}
        for count, name in enumerate(keys, 1):
            if not count % _STEP and budget.spent():
                yield
            record = self._access.store.get(name, revision)
            if record is None or (report := report_in(record)) is None:
                continue
            report.turn = self._waits.turn_of(report, record)
            prefixes = tuple(report.prefixes)
            if prefixes not in known:
                is_listed = self._visibility.lists(request.prefix, prefixes)
                is_affected = is_listed and any(self.sees(prefixes, key) for key in request.keys)
                known[prefixes] = is_listed, self._visibility.may_read(report.prefixes), is_affected
            is_listed, is_readable, report.affected = known[prefixes]
            if is_listed and not self._visibility.concerns(report.user, prefixes):
                self._hides_instances = True
            elif is_listed:
                report.worker_access = []
                if not is_readable:
                    report = self._visibility.limited_report(report)
                (exits if name.startswith(EXITS) else instances).append(report)
        return instances, exits

    def _add_overriding(
        self, keys: Sequence[bytes], instances: list[t.InstanceReport], stored: list[StoredRollout]
    ) -> None:
        """For a key that all instances override, count them all as affected.

        They then confirm that its change is harmless. It may still change the override's type.
        """
        lists = {tuple(each.prefixes) for each in instances}
        seeing = {tuple(each.prefixes) for each in instances if each.affected}
        if not keys or lists == seeing:
            return
        live = {each.id for each in instances}
        # They must not take the place of a canary that used the value, and may have died of it.
        lost = {
            change.key
            for rollout in (each.rollout for each in stored if each.rollout.in_progress)
            if rollout.exited or any(canary.id not in live for canary in rollout.canaries)
            for change in rollout.changes
        }
        hidden = [k for k in keys if k not in lost and not any(self.sees(it, k) for it in seeing)]
        overriding = {it for it in lists - seeing if any(key.startswith(it) for key in hidden)}
        for each in instances:
            if tuple(each.prefixes) in overriding:
                # Its values stay the same, so it does not restart for this change.
                each.affected, each.reload = True, each.reload and t.RELOAD_LIVE

    def sees(self, prefixes: tuple[bytes, ...], key: bytes) -> bool:
        """Return whether a key is in a layer, and no later layer overrides it."""
        return b"" in self.overrides(prefixes, key)

    def overrides(self, prefixes: tuple[bytes, ...], key: bytes) -> Iterator[bytes]:
        """Yield a key's nearest override for each layer that has it, or an empty string if none."""
        for position, prefix in enumerate(prefixes, 1):
            if key.startswith(prefix):
                later = (each + key[len(prefix) :] for each in prefixes[position:])
                yield next(filter(self._is_override, later), b"")

    def _is_override(self, key: bytes) -> bool:
        record = self._access.store.get(key) if key and self._readable.covers(key) else None
        # A mapping may be merged with the one below it instead of replacing it.
        return record is not None and not _MAPPING.search(record.value[:4096])


def _is_standby(registration: t.KeyValue, routing: Routing) -> bool:
    if not routing.services:
        return False
    entry = read_instance(registration.key, registration.value)
    return isinstance(entry, ServiceInstance) and routing.avoids(entry.service, entry.version)


def _is_near(stored: StoredRollout, prefix: bytes) -> bool:
    """Return whether a rollout changes a key under a prefix, or beside the key that it names."""
    folder = prefix.rpartition(b"/")[0]
    return any(
        each.key.startswith(prefix) or each.key.rpartition(b"/")[0] == folder != b""
        for each in stored.rollout.changes
    )
