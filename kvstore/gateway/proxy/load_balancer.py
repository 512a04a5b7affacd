"""Load balancing: the less busy of two instances drawn by weight (power of two choices).

Only the instances with the best ``Health`` are candidates. Among them, an instance is ejected
temporarily if its connections keep failing. If most are ejected, the fault probably lies elsewhere,
so all candidates that accept connections are used. A status or a slow response never ejects: an
instance that only returns server errors or hangs rests (``resting.py``), unless most candidates do.

A route's weights choose a version first. If all of its instances are ejected or rest, it yields to
the service's other versions, except for its trials. If those fail too, the weights apply. The
failing instances of a version count as "most" only if that also holds across all weighted versions.

A new instance may start with a part of its weight (``slow_start.py``), and any instance may limit
its concurrent requests (``request_limit.py``).

A sticky client goes to the candidate that ranks first for it (weighted rendezvous hashing). The
ranking depends only on names and weights, so all gateways agree, and a change to one instance moves
only the clients that it gains or loses.
"""

import asyncio
import logging
import math
from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import partial
from itertools import accumulate
from typing import Final
from weakref import WeakValueDictionary

from kvstore.gateway.proxy import slow_start
from kvstore.gateway.proxy.request_limit import RequestLimit, limit_of
from kvstore.gateway.proxy.resting import ERRORS_MIN, Responses, Rest
from kvstore.gateway.proxy.trials import TrialSchedule, private_memory
from kvstore.routes.services.catalog import KnownServices
from kvstore.routes.services.health import STATUSES, Health, HealthResults
from kvstore.routes.services.instances import (
    InvalidInstance,
    ServiceInstance,
    accepts_requests,
    is_available,
    sticky_distance,
)
from kvstore.routes.table.policy import Versions
from kvstore.shared.http.client import Pool, TlsOptions
from kvstore.shared.http.h2.client import Http2Pool
from kvstore.shared.http.h2.limits import Http2Limits, StreamCounters
from kvstore.shared.http.h2.protocol import Connections
from kvstore.shared.http.head_parser import HeadCache, Request, ResponseHead
from kvstore.shared.http.server_state import READING_SECONDS
from kvstore.shared.http.tls.client import OutgoingTls
from kvstore.shared.http.tls.settings import TlsSettings
from kvstore.shared.http.write_coalescing import Batching
from kvstore.types.load_options import ignored_options, slow_start_seconds
from kvstore.types.prefixes import SERVICES
from kvstore.types.service_health import passing_statuses
from kvstore.util.time_slicing import ClockBudget

log = logging.getLogger("kvstore.gateway")

FAILURES_MAX: Final = 5
"""The number of consecutive failures after which an instance is ejected."""
EJECTION_SECONDS: Final = 30.0
"""The base ejection time, multiplied by the number of ejections."""
EJECTION_SECONDS_MAX: Final = 300.0
HTTP2_LIMITS: Final = Http2Limits(
    keepalive_interval_seconds=330.0, stall_seconds=330.0, idle_connection_seconds=300.0
)
"""gRPC servers close connections that ping more often than every five minutes. An instance that
stops reading gets as long as one that stops responding.
"""
RESTING: Final = "it returns only server errors or hangs, so it rests"
_SHARES_SECONDS: Final = 0.1
"""How often a group looks at the progress of slow starts."""
_GROUP_CACHE_SIZE_MAX: Final = 10_000
_WANTED: Final = [
    {each for each in Health if STATUSES[each] in passing_statuses([best], or_failing=True)}
    for best in STATUSES
]
"""The instances that may get requests, by the best ``Health`` in their group."""


class InstanceState:
    """The connection pools and runtime state of one instance.

    Attributes:
        pool: The HTTP/1 connection pool.
        ejected_until: When the ejection ends, on the loop's clock.
        is_down: Whether the last connection was refused, which means that the program is down.
        health: The result of its health checks.
        is_starting: Whether it awaits its first health check.
        fault: Why the last request or health check failed, or empty.
        draining_since: When the instance started draining, on the loop's clock.
        limit: The limit on its concurrent requests, or None.
        rest: Its run of server errors.
        slow_start_seconds: Its slow start period, or 0.
        ready_at: When it registered or began to pass its check, on the loop's clock. Instances that
            were ready when the gateway started count as having always been.
        share: The share of its weight that it had when its group last looked.
    """

    def __init__(
        self,
        instance: ServiceInstance,
        http2: Connections,
        head_cache: HeadCache[ResponseHead],
        batching: Batching,
        tls: OutgoingTls,
        rest: Rest,
    ) -> None:
        host, _, port = instance.address.rpartition(":")
        name = instance.tls_name
        options = partial(tls.options, name) if name else None
        self.instance = instance
        self._new_pools = partial(_pools, host.strip("[]"), http2, head_cache, batching, options)
        self.pool, self._http2 = self._new_pools(int(port))
        self._check_pools = self.pool, self._http2
        self.health = Health.PASSING
        self.in_flight = 0
        self.ejected_until = self._health_ejected_until = 0.0
        self.draining_since = math.inf
        self.is_down = self.is_starting = False
        self.fault = ""
        self.limit = limit_of(instance)
        self.rest = rest
        self.slow_start_seconds = 0.0
        self.ready_at = -math.inf
        self.share = 1.0
        self._failures = 0
        """Consecutive failures."""
        self._ejections = 0

    def pool_for(self, request: Request) -> Pool | Http2Pool:
        """Return the connection pool for a request's protocol."""
        if request.is_grpc or (self.instance.protocol in ("h2c", "grpc") and not request.upgrade):
            return self._http2
        return self.pool

    def check_pools(self) -> tuple[Pool, Http2Pool]:
        """Return the connection pools for the port of the health check."""
        port = self.instance.check.port or self.pool.port
        if port == self.pool.port:
            return self.pool, self._http2
        if port != self._check_pools[0].port:
            self._close_check_pools()
            self._check_pools = self._new_pools(port)
        return self._check_pools

    def close(self) -> None:
        """Close the idle connections."""
        self.pool.close()
        self._http2.close()
        self._close_check_pools()

    def _close_check_pools(self) -> None:
        pool, http2 = self._check_pools
        if pool is not self.pool:
            pool.close()
            http2.close()

    def follow_health(self, health: HealthResults, ready_at: float) -> None:
        """Apply the current health check results. If it now passes, it is ready at ``ready_at``."""
        before, self.health = self.health, health.of(self.instance)
        if self.health is Health.PASSING and before is not Health.PASSING:
            self.ready_at = ready_at
        self.is_starting = self.health is Health.STARTING
        until = math.inf if self.health is Health.FAILING else 0.0
        if until != self._health_ejected_until:
            self.ejected_until = self._health_ejected_until = until
            if not until:
                self.fault = ""
                self.is_down = False

    def share_at(self, now: float) -> float:
        """Return the share of its weight that slow start allows."""
        age_seconds = now - self.ready_at if self.health is Health.PASSING else 0.0
        return slow_start.weight_share(age_seconds, self.slow_start_seconds)

    def failed(self, now: float, fault: str) -> bool:
        """Record a failed request and return whether it ejects the instance."""
        self.fault = fault
        self._failures += 1
        if self._failures < FAILURES_MAX or self.ejected_until > now:
            # Ejected instances still get requests when most instances fail.
            return False
        self._ejections += 1
        self._failures = FAILURES_MAX - 1  # After the ejection, one more failure ejects it again.
        self.ejected_until = now + min(EJECTION_SECONDS * self._ejections, EJECTION_SECONDS_MAX)
        return True

    def succeeded(self) -> None:
        """Record that the instance is available, even if its response is an error."""
        if self._failures:
            self._failures = self._ejections = 0
            self.fault = ""
            self.is_down = False
            self.ejected_until = self._health_ejected_until


class InstanceGroup:
    """The instances that can serve a request.

    Args:
        states: The instances.
        group_of: Returns the group of one of the other ``versions`` that share a route's requests.
    """

    def __init__(
        self,
        states: Sequence[InstanceState],
        group_of: Callable[[Sequence[ServiceInstance]], InstanceGroup],
    ) -> None:
        self.states = states
        self._group_of = group_of
        self._bounds = _weight_bounds(states)
        self._preferred: dict[int, InstanceState] = {}
        """The first instance in the ranking, by affinity."""
        self._has_slow_start = any(state.slow_start_seconds for state in states)
        self._shares = [state.share for state in states]
        """The shares from which the bounds and the ranking were computed."""
        self._shares_due_at = -math.inf

    @property
    def health(self) -> Health:
        """The best health among the instances."""
        best = Health.FAILING
        for state in self.states:
            if not state.health:
                return state.health
            best = min(best, state.health)
        return best

    def can_serve(self, now: float, affinity: int | None, tried: Collection[InstanceState]) -> bool:
        """Return whether an untried instance is neither ejected nor resting for this client."""
        for state in self.states:
            if state.ejected_until > now or state.is_starting or state in tried:
                continue
            if not state.rest.is_resting or (affinity is not None and state.rest.spares(affinity)):
                return True
        return False

    def can_take_over(self, now: float, tried: Collection[InstanceState]) -> bool:
        """Return whether the group can take the requests of a version that fails.

        The last version to fail never rests, because no other succeeds, so its errors decide.
        """
        return any(state.rest.errors < ERRORS_MIN for state in self._usable(now, tried))

    def take_trial(self, now: float, tried: Collection[InstanceState]) -> InstanceState | None:
        """Return an instance whose trial is due, in a group that cannot serve."""
        return next((each for each in self._usable(now, tried) if each.rest.take_trial(now)), None)

    def _usable(self, now: float, tried: Collection[InstanceState]) -> Iterator[InstanceState]:
        for state in self.states:
            if state.ejected_until <= now and not state.is_starting and state not in tried:
                yield state

    def choose(
        self, now: float, draw: float, tried: Collection[InstanceState], versions: Versions = ()
    ) -> InstanceState | None:
        """Choose an instance, or return None if all have been tried."""
        states = self.states
        if len(states) <= 1:
            return states[0] if states and states[0] not in tried else None
        if self._has_slow_start and now >= self._shares_due_at:
            self._update_shares(now)
        bounds = self._bounds
        total = bounds[-1]
        first = states[bisect_right(bounds, draw * total)]
        # Derive the second choice from the low-order digits of the same number.
        second = states[bisect_right(bounds, draw * 65521 % 1 * total)]
        # An instance in slow start is less busy by design, which must not win it more requests.
        if second.in_flight < first.in_flight and second.share >= first.share:
            first = second
        is_usable = first.ejected_until <= now and not first.is_starting and first not in tried
        if is_usable and (not first.rest.errors or self._admits(first, now, versions)):
            return first
        untried = self._candidates(now, tried, versions)
        if tried:
            untried = [state for state in untried if not state.is_down] or untried
        # The leading digits selected the unusable instance, so they would select its neighbor.
        return _draw(self._without_resting(untried, now, versions), draw * 251 % 1)

    def choose_with_room(
        self,
        now: float,
        draw: float,
        tried: Collection[InstanceState],
        has_room: Callable[[RequestLimit | None], bool],
        versions: Versions = (),
    ) -> InstanceState | None:
        """Choose an instance that is below its limit, or return None if there is none."""
        untried = self._without_resting(self._candidates(now, tried, versions), now, versions)
        return _draw([state for state in untried if has_room(state.limit)], draw)

    def choose_sticky(
        self, now: float, affinity: int, tried: Collection[InstanceState], versions: Versions = ()
    ) -> InstanceState | None:
        """Choose the instance for a sticky client, or return None if all have been tried."""
        if self._has_slow_start and now >= self._shares_due_at:
            self._update_shares(now)
        first = self._preferred.get(affinity)
        if first is None and self.states:
            first = min(self.states, key=partial(_distance, affinity))
            self._preferred[affinity] = first
        if first is None:
            return None
        is_usable = first.ejected_until <= now and not first.is_starting and first not in tried
        rest = first.rest
        if is_usable and (
            not rest.errors or rest.spares(affinity) or self._admits(first, now, versions)
        ):
            return first
        untried = self._without_resting(self._candidates(now, tried, versions), now, versions)
        return min(untried, key=partial(_distance, affinity), default=None)

    def _update_shares(self, now: float) -> None:
        self._shares_due_at = now + _SHARES_SECONDS
        for state in self.states:
            state.share = state.share_at(now)
        shares = [state.share for state in self.states]
        if shares != self._shares:
            self._shares, self._bounds = shares, _weight_bounds(self.states)
            self._preferred.clear()

    def _admits(self, state: InstanceState, now: float, versions: Versions) -> bool:
        """Return whether an instance whose last response was a server error gets a request."""
        rest = state.rest
        return not rest.is_resting or rest.take_trial(now) or self._holds(_most_fail, now, versions)

    def _without_resting(
        self, states: list[InstanceState], now: float, versions: Versions
    ) -> list[InstanceState]:
        """Omit the resting instances, unless they are needed."""
        others = [state for state in states if not state.rest.is_resting]
        if 0 < len(others) < len(states) and not self._holds(_most_fail, now, versions):
            return others
        return states

    def _candidates(
        self, now: float, tried: Collection[InstanceState], versions: Versions
    ) -> list[InstanceState]:
        """Return the untried instances that may get a request."""
        states = _healthiest(self.states, now)
        available = [state for state in states if state.ejected_until <= now]
        if not available or self._holds(_most_are_ejected, now, versions):
            available = _listening(states)
        untried = [state for state in available if state not in tried]
        return untried or [state for state in states if state not in tried]

    def _holds(
        self, test: Callable[[list[InstanceState], float], bool], now: float, versions: Versions
    ) -> bool:
        """Return whether a test holds for this group, and also together with the other versions."""
        if not test(_healthiest(self.states, now), now):
            return False
        others = [*self._group_of(instances).states for _, instances in versions]
        return not others or test(_healthiest({*self.states, *others}, now), now)


def _healthiest(states: Collection[InstanceState], now: float) -> list[InstanceState]:
    """Return the instances whose health checks let them get requests."""
    best = Health.FAILING
    for each in states:
        if each.health is Health.PASSING and each.ejected_until <= now and not each.is_down:
            best = Health.PASSING
            break
        if each.health is not Health.FAILING:
            # A passing instance that is ejected or down is no better than a starting one.
            best = Health.STARTING
    wanted = _WANTED[best]
    return [each for each in states if each.health in wanted]


def _listening(states: list[InstanceState]) -> list[InstanceState]:
    return [each for each in states if not each.is_down] or states


def _most_are_ejected(states: list[InstanceState], now: float) -> bool:
    return 2 * sum(state.ejected_until > now for state in states) > len(states)


def _most_fail(states: list[InstanceState], now: float) -> bool:
    """Return whether most candidates return only server errors, so that none rests."""
    if _most_are_ejected(states, now):
        candidates = _listening(states)
    else:
        candidates = [state for state in states if state.ejected_until <= now]
    return 2 * sum(state.rest.errors >= ERRORS_MIN for state in candidates) > len(candidates)


class LoadBalancer:
    """The runtime state of the instances of all services.

    Args:
        needs_evidence: Returns whether a rollout needs an instance's responses at a given time.

    Attributes:
        trials: The memory for the trial schedules, which the gateway's workers share.
        tls: The TLS configuration for instances that use TLS.
        health: The current health check results. Change them with ``set_health``.
        has_started: Whether the gateway has loaded and checked the instances. Until then, none is
            new, so none gets a slow start.
    """

    def __init__(
        self, needs_evidence: Callable[[ServiceInstance, float], bool] = lambda *_: False
    ) -> None:
        self._needs_evidence = needs_evidence
        self.trials = private_memory()
        self.tls = OutgoingTls(TlsSettings(port="instance"))
        loop = asyncio.get_running_loop()
        self._now = loop.time
        self.has_started = True
        self._has_slow_start = False
        budget = ClockBudget(loop.time, READING_SECONDS)
        self._http2 = Connections(HTTP2_LIMITS, StreamCounters(), loop, budget)
        self._head_cache: HeadCache[ResponseHead] = HeadCache()
        self._batching = Batching(loop.call_soon)
        self._by_key: dict[bytes, InstanceState] = {}
        self._responses: WeakValueDictionary[str, Responses] = WeakValueDictionary()
        """By service, for as long as one of its instances has a state."""
        self._retired: dict[InstanceState, bytes] = {}
        """Draining or removed instances that still have requests in flight, with their keys."""
        self.health = HealthResults()
        self._services: KnownServices | None = None
        self._unchecked: list[ServiceInstance] | None = None
        self._groups: dict[int, tuple[Sequence[ServiceInstance], InstanceGroup]] = {}
        """Keyed by the identity of the instance tuple, which is stable until the service
        changes.
        """

    def of(self, instance: ServiceInstance) -> InstanceState:
        """Return an instance's state. Its connections are kept until its address changes."""
        key = _key(instance)
        state = self._by_key.get(key)
        if state is None:
            responses = self._responses.setdefault(instance.service, Responses())
            schedule = TrialSchedule(self.trials, instance)
            rest = Rest(responses, schedule, partial(self._needs_evidence, instance))
            state = self._by_key[key] = InstanceState(
                instance, self._http2, self._head_cache, self._batching, self.tls, rest
            )
        elif state.instance is not instance:
            state.instance, state.limit = instance, limit_of(instance)
        state.follow_health(self.health, self._ready_at(self._now()))
        return state

    def set_health(self, health: HealthResults) -> None:
        """Replace the health check results."""
        self.health = health
        self._unchecked = None
        ready_at = self._ready_at(self._now())
        for state in self._by_key.values():
            state.follow_health(health, ready_at)

    def _ready_at(self, now: float) -> float:
        return now if self.has_started else -math.inf

    def follow(
        self,
        services: KnownServices,
        changes: Mapping[bytes, ServiceInstance | InvalidInstance | None],
        now: float,
    ) -> None:
        """Apply registry changes, retiring instances that no longer accept requests."""
        self._services = services
        self._unchecked = None
        shrunk: set[str] = set()
        for key, entry in changes.items():
            is_new = self._follow_change(key, entry, now)
            if not is_available(entry):
                shrunk.add(key.split(b"/")[1].decode(errors="replace"))
                continue
            for problem in ignored_options(entry.metadata):
                log.warning("instance %s/%s: %s", entry.service, entry.name, problem)
            if seconds := slow_start_seconds(entry.metadata):
                state = self.of(entry)
                state.slow_start_seconds, self._has_slow_start = seconds, True
                if is_new:
                    state.ready_at = self._ready_at(now)
        for service in shrunk if self._has_slow_start else ():
            self._hasten_slow_starts(services.instances(service), now)

    def _hasten_slow_starts(self, instances: Sequence[ServiceInstance], now: float) -> None:
        """Skip ahead, so that the warm instances do not carry the share of one that has left."""
        states = [each for each in map(self.of, instances) if each.health is Health.PASSING]
        weights = [(each.instance.weight, each.share_at(now)) for each in states]
        progress = slow_start.progress_needed(weights)
        for each in states:
            each.ready_at = min(each.ready_at, now - progress * each.slow_start_seconds)

    def _follow_change(
        self, key: bytes, entry: ServiceInstance | InvalidInstance | None, now: float
    ) -> bool:
        """Reset or retire an instance's state, and return whether the entry is a new program."""
        state = self._by_key.get(key)
        if state is None:
            return True
        state.rest.end()
        if is_available(entry) and _connection_key(entry) == _connection_key(state.instance):
            was_down = state.is_down
            # The program may have restarted, so forget its past failures.
            state.succeeded()
            state.slow_start_seconds, state.share = 0.0, 1.0
            return was_down
        del self._by_key[key]
        state.close()
        if isinstance(entry, ServiceInstance) and entry.draining:
            # Only draining ends streams: a removed instance may merely have lost its lease.
            state.draining_since = now
        if state.in_flight:
            self._retired[state] = key
        return True

    def requests_left(self) -> Counter[bytes]:
        """Count the in-flight requests of retired instances, by key."""
        for state in [each for each in self._retired if not each.in_flight]:
            # Close newly idle connections, so that the server need not wait for them.
            state.close()
            del self._retired[state]
        counts: Counter[bytes] = Counter()
        for state, key in self._retired.items():
            counts[key] += state.in_flight
        return counts

    def ejected_keys(self, now: float) -> list[str]:
        """Return the keys of the ejected instances."""
        keys = {key for key, state in self._by_key.items() if state.ejected_until > now}
        # A worker has no state for an instance that it has neither checked nor chosen.
        keys.update(SERVICES + f"{each[0]}/{each[1]}".encode() for each in self.health.unhealthy)
        return sorted(key.decode(errors="replace") for key in keys)

    def resting(self) -> list[ServiceInstance]:
        """Return the resting instances."""
        return [state.instance for state in self._by_key.values() if state.rest.is_resting]

    def lasting_rests(self) -> dict[tuple[str, str], int]:
        """Return the run of errors of each instance whose trials are rare, by service and name."""
        return {
            (state.instance.service, state.instance.name): state.rest.errors
            for state in self._by_key.values()
            if state.rest.has_rare_trials
        }

    def unchecked(self) -> list[ServiceInstance]:
        """Return the instances that await their first health check."""
        if self._unchecked is None:
            instances = self._services.all_instances() if self._services else ()
            self._unchecked = self.health.unchecked(instances)
        return self._unchecked

    def health_of(self, instances: Sequence[ServiceInstance]) -> Health:
        """Return the best health among a route target's instances."""
        return self.group(instances).health

    def faults(self) -> dict[str, str]:
        """Return the last failure of each failing instance, by key."""
        return {
            key.decode(errors="replace"): state.fault or RESTING
            for key, state in self._by_key.items()
            if state.fault or state.rest.is_resting
        }

    def group(self, instances: Sequence[ServiceInstance]) -> InstanceGroup:
        """Return the cached group for these instances."""
        cached = self._groups.get(id(instances))
        if cached is None:
            if len(self._groups) >= _GROUP_CACHE_SIZE_MAX:
                self._groups.clear()
            current = [self._current(instance) for instance in instances]
            states = [self.of(each) for each in current if accepts_requests(each)]
            group = InstanceGroup(states, self.group)
            cached = self._groups[id(instances)] = (instances, group)
        return cached[1]

    def current_state(self, instance: ServiceInstance) -> InstanceState | None:
        """Return an instance's state, or None if it has since moved, drained or been removed."""
        current = self._current(instance)
        return self.of(current) if current and current.address == instance.address else None

    def _current(self, instance: ServiceInstance) -> ServiceInstance | None:
        """Return an instance's current registration, or None if it is no longer available.

        A retried request may have been routed by an older table.
        """
        if self._services is None:
            return instance
        service = self._services.by_name.get(instance.service)
        entry = service.entries.get(_key(instance)) if service is not None else None
        return entry if is_available(entry) else None

    def forget_groups(self) -> None:
        """Clear the group cache after the routing table changes."""
        self._groups.clear()

    def close_expired(self, now: float) -> None:
        """Close the connections that have been idle too long."""
        for state in self._by_key.values():
            state.pool.close_expired(now)

    def close(self) -> None:
        """Close the idle HTTP/1 connections and all HTTP/2 connections, at shutdown."""
        for state in (*self._by_key.values(), *self._retired):
            state.close()
        # A graceful close waits for the instance, and could outlive the event loop.
        for protocol in self._http2.protocols:
            protocol.flush()
            protocol.abort()


def _distance(affinity: int, state: InstanceState) -> float:
    return sticky_distance(state.instance, affinity) / state.share


def _draw(states: Sequence[InstanceState], draw: float) -> InstanceState | None:
    bounds = _weight_bounds(states)
    return states[bisect_right(bounds, draw * bounds[-1])] if states else None


def _weight_bounds(states: Sequence[InstanceState]) -> list[float]:
    weights = [state.instance.weight * state.share for state in states]
    return list(accumulate(weights if any(weights) else [1.0] * len(weights)))


def _pools(
    host: str,
    http2: Connections,
    head_cache: HeadCache[ResponseHead],
    batching: Batching,
    tls: TlsOptions | None,
    port: int,
) -> tuple[Pool, Http2Pool]:
    return Pool(host, port, head_cache, batching, tls), Http2Pool(host, port, http2, tls)


def _key(instance: ServiceInstance) -> bytes:
    return b"%b%b/%b" % (SERVICES, instance.service.encode(), instance.name.encode())


def _connection_key(instance: ServiceInstance) -> tuple[str, str]:
    return instance.address, instance.tls_name
