"""The registered services that have canaries, which every gateway worker polls."""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from kvstore import types as t
from kvstore.member.rpc.context import CallContext
from kvstore.member.rpc.records.rollouts import RESULTS, ROLLOUTS, rollout_in
from kvstore.member.rpc.system_access import SystemAccess
from kvstore.store.auth.authorize import read_coverage
from kvstore.store.mvcc.keyrange import prefix_end


class RolloutSummary(NamedTuple):
    """The part of a rollout that concerns gateways. The fields are as in ``RolloutService``."""

    started: int
    updated: int
    follows_rollback: bool
    registrations: list[str]


class RolloutServices:
    """Lists the services. Each version of a rollout's record is decoded only once."""

    def __init__(self, access: SystemAccess) -> None:
        self._access = access
        self._summaries: dict[tuple[bytes, int], RolloutSummary] = {}

    async def read(
        self, request: t.RolloutServicesRequest, caller: CallContext
    ) -> t.RolloutServicesResponse:
        """Return the services that the caller may read, or raise ``KvError``."""
        access = self._access
        identity = await access.admit_current(request, caller)
        readable = read_coverage(access.backend.machine.auth, identity)
        summaries = {}
        for record in (await access.read(t.RangeRequest(ROLLOUTS, prefix_end(ROLLOUTS)))).kvs:
            version = record.key, record.mod_revision
            summaries[version] = self._summaries.get(version) or await self._summarize(record)
        self._summaries = summaries
        services = services_of(
            summaries.values(), lambda key: key.startswith(request.prefix) and readable.covers(key)
        )
        return t.RolloutServicesResponse(access.backend.header(), services)

    async def _summarize(self, record: t.KeyValue) -> RolloutSummary:
        stored = rollout_in(record, ROLLOUTS)
        if stored is None or stored.rollout.no_health:
            return RolloutSummary(0, 0, False, [])
        results = await self._access.rollouts(RESULTS, [stored.rollout.prefix])
        last = max((each.rollout for each in results), key=lambda each: each.revision, default=None)
        return RolloutSummary(
            record.create_revision,
            record.mod_revision,
            follows_rollback=last is not None and last.is_withdrawn,
            registrations=[each.registration for each in stored.rollout.canaries],
        )


def services_of(
    rollouts: Iterable[RolloutSummary], is_visible: Callable[[bytes], bool]
) -> list[t.RolloutService]:
    """Group the canaries of rollouts by service."""
    services: dict[str, t.RolloutService] = {}
    for rollout in sorted(rollouts, reverse=True):
        for key in reversed(rollout.registrations):
            name, _, instance = key.partition("/")[2].partition("/")
            if not instance or not is_visible(key.encode()):
                continue
            if name not in services:
                services[name] = t.RolloutService(
                    name, rollout.started, follows_rollback=rollout.follows_rollback
                )
            service = services[name]
            service.updated = max(service.updated, rollout.updated)
            if len(service.canaries) < t.COUNTED_CANARIES_MAX:
                service.canaries.append(instance)
    return list(services.values())
