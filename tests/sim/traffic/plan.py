"""The service, its traffic and the change that a seed chooses, and how its program responds."""

import math
import random

import msgspec

from tests.sim.fleet.gateways import CLIENTS, Response

HARMFUL = {
    "errors": "30% or all of the requests get 500 or 503",
    "unavailable": "every request gets 503",
    "hangs": "30% or all of the requests get no response",
    "times-out": "30% or all of the requests hang until the route's timeout",
    "breaks-off": "30% or all of the responses end after their status line",
    "stalls": "30% or all of the responses time out after their status line",
    "rejects": "every request gets 401",
    "slow": "responses take six times as long, and 0.3 s more",
    "unhealthy": "the health check fails",
    "beside-sick": "requests fail, and another instance was already sick",
    "during-incident": "requests fail, and for a while some fail on all instances",
    "during-outage": "requests fail, and the cluster is down for most of the bake",
    "retried": "requests fail, and the change was just rolled back from all instances",
}
HARMLESS = {
    "background": "only the usual errors, which come and go",
    "incident": "for a while, 30% or all of the requests fail on all instances",
    "shared-check": "for a while, all instances fail their health checks",
    "shared-slowness": "all instances become slow, and stay so",
    "warm-up": "after a restart, requests fail for 3 s and are slow for 15 s",
    "slow-start": "after a restart, requests fail for 4 to 9 s",
    "sticky-client": "some sticky clients always fail, and restarts move them",
    "already-sick": "one instance was already sick",
    "slightly-slower": "responses take 50% longer",
    "fix": "a change that failed requests was just rolled back from all instances",
}
FIXES = {
    "fixes-errors": "70% or all of the requests have been failing, and the fix is slower",
    "fixes-hang": "70% or all of the requests have been hanging, and the fix is slower",
    "fixes-checks": "all requests and health checks have been failing, and the fix is slower",
}
KINDS = HARMFUL | HARMLESS | FIXES
OLD, BAD, NEW = "old", "bad", "new"
"""The stable value, that of the rollout before a retry, and that of the rollout under test."""

_SHARED = ("incident", "shared-check", "shared-slowness", "during-incident")
_WITH_SICK = ("beside-sick", "already-sick")
_UNFINISHED = ("hangs", "times-out", "breaks-off", "stalls")
_FAILING = ("errors", "beside-sick", "during-incident", "during-outage", "retried")


class Plan(msgspec.Struct, frozen=True):
    """One rollout and its circumstances.

    Attributes:
        rate: The service's requests per second.
        share: The share of requests that a harm or an incident affects.
        status: The status of a failing change, an incident, a warm-up or a sick instance.
        background_share: The share of requests that fail anyway, for 20 s in every 40.
        rejected_share: The share of requests that get 404 anyway.
        median_seconds: With ``spread``, the parameters of the log-normal response times.
        disturbance: When a shared disturbance begins and ends, in seconds after the start.
        uptime_seconds: ``run --min-uptime``, for which a program serves before it reports.
        steady_share: The share of requests that fail anyway, all the time.
        weights: The route's weight for each version, if any. Instances take the versions in turn.
    """

    kind: str
    size: int
    rate: float
    gateways: int
    processes: int
    restarts: bool
    is_sticky: bool
    share: float
    status: int
    background_share: float
    rejected_share: float
    median_seconds: float
    spread: float
    steps: tuple[str, ...]
    bake_seconds: int
    disturbance: tuple[float, float]
    uptime_seconds: float = 5.0
    steady_share: float = 0.0
    weights: tuple[int, ...] = ()

    def version_of(self, number: int) -> str:
        return str(number % len(self.weights)) if self.weights else ""

    @property
    def outage_seconds(self) -> float:
        """How long the service has been failing when the rollout of its fix starts."""
        return self.disturbance[1] + 10 if self.kind in FIXES else 0

    @property
    def is_retry(self) -> bool:
        return self.kind in ("retried", "fix")

    @property
    def has_enough_traffic(self) -> bool:
        """Whether the guarantees apply: each instance gets 30 requests per bake time."""
        return self._requests_per_bake >= 30 and not self.is_masked

    @property
    def is_masked(self) -> bool:
        """Whether the change fails too few requests to stand out from the steady errors."""
        is_partial = self.share < 1 and self.kind in (*_FAILING, *_UNFINISHED)
        return is_partial and self.steady_share > 0 and self._requests_per_bake < 300

    @property
    def _requests_per_bake(self) -> float:
        """The requests of the least busy instance."""
        weights = self.weights or (1,)
        rates = [
            self.rate * weight / sum(weights) / len(range(version, self.size, len(weights)))
            for version, weight in enumerate(weights)
        ]
        return min(rates) * self.bake_seconds


def plan_of(kind: str, rng: random.Random) -> Plan:
    """Choose the circumstances for one of ``KINDS``."""
    needs_peers = kind in (*_SHARED, *_WITH_SICK, "sticky-client")
    processes, began = rng.randint(1, 8), rng.uniform(1, 15)
    return Plan(
        kind,
        size=max(rng.choice((1, 2, 3, 3, 4, 4, 6, 8)), 2 if needs_peers else 1),
        rate=0.2 * 1000 ** rng.random(),
        gateways=min(rng.randint(1, 3), processes),
        processes=processes,
        restarts=kind in ("warm-up", "slow-start", "sticky-client") or rng.random() < 0.5,
        is_sticky=kind == "sticky-client" or rng.random() < 0.2,
        share=rng.choice((0.3, 1.0)),
        status=rng.choice((500, 503)),
        background_share=rng.choice((0.0, 0.01, 0.03)),
        rejected_share=rng.choice((0.0, 0.05, 0.3)),
        median_seconds=0.005 * 40 ** rng.random(),
        spread=rng.uniform(0.3, 1.0),
        steps=rng.choice((("1", "100%"), ("1", "50%", "100%"), ("25%", "100%"))),
        bake_seconds=30,
        disturbance=(began, began + rng.uniform(5, 40)),
    )


class Behavior:
    """How one instance responds. The end-to-end test runs this in real servers.

    Its methods take the instance's value, the seconds since it loaded that value, and the seconds
    since the rollout started, which are negative before.
    """

    def __init__(self, plan: Plan, number: int, rng: random.Random) -> None:
        self._plan, self._rng = plan, rng
        self._is_sick = plan.kind in _WITH_SICK and number == 0

    def hits(self, cause: str, share: float) -> bool:
        """Return whether a cause that affects a share of all requests affects the next one."""
        del cause
        return self._rng.random() < share

    def passes_check(self, value: str, elapsed: float) -> bool:
        plan = self._plan
        if plan.kind == "shared-check":
            return not plan.disturbance[0] <= elapsed < plan.disturbance[1]
        if plan.kind == "fixes-checks":
            return not self._is_in_outage(value, elapsed)
        is_harmed = plan.kind == "unhealthy" and value == NEW
        return not (is_harmed or (self._is_sick and plan.share == 1))

    def respond(self, client: int, value: str, age: float, elapsed: float) -> Response:
        plan, kind, hits = self._plan, self._plan.kind, self.hits
        seconds = plan.median_seconds * math.exp(self._rng.gauss(0, plan.spread))
        if self._is_in_outage(value, elapsed) and (
            kind == "fixes-checks" or hits("outage", max(plan.share, 0.7))
        ):
            return Response(plan.status, math.inf if kind == "fixes-hang" else seconds)
        if kind == "slow-start" and value == NEW and age < 4 + plan.disturbance[0] / 3:
            return Response(plan.status, seconds)
        is_cold = kind == "warm-up" and value == NEW
        began, ended = plan.disturbance
        if (is_cold and age < 15) or (kind == "shared-slowness" and elapsed >= began):
            seconds = 6 * seconds + 0.3
        is_incident = kind in ("incident", "during-incident") and began <= elapsed < ended
        is_hit = (is_incident or value == BAD) and hits("incident", plan.share)
        if is_hit or self._is_sick or (is_cold and age < 3):
            return Response(plan.status, seconds)
        is_doomed = kind == "sticky-client" and client < CLIENTS / 10
        is_background = elapsed % 40 < 20 and hits("background", plan.background_share)
        if is_doomed or is_background or (plan.steady_share and hits("steady", plan.steady_share)):
            return Response(500, seconds)
        usual = Response(404 if hits("rejection", plan.rejected_share) else 200, seconds)
        return self._changed(usual) if value == NEW else usual

    def _is_in_outage(self, value: str, elapsed: float) -> bool:
        return self._plan.kind in FIXES and value != NEW and elapsed >= -self._plan.outage_seconds

    def _changed(self, usual: Response) -> Response:
        is_hit = self.hits("change", self._plan.share)
        match self._plan.kind:
            case kind if kind in _FAILING and is_hit:
                return usual._replace(status=self._plan.status)
            case "unavailable":
                return usual._replace(status=503)
            case "hangs" if is_hit:
                return usual._replace(seconds=math.inf)
            case "times-out" if is_hit:
                return Response(504, 2.0, "timeout")
            case "breaks-off" if is_hit:
                return usual._replace(error="backend_lost")
            case "stalls" if is_hit:
                return usual._replace(seconds=2.0, error="timeout")
            case "rejects":
                return usual._replace(status=401)
            case kind if kind == "slow" or kind in FIXES:
                return usual._replace(seconds=6 * usual.seconds + 0.3)
            case "slightly-slower":
                return usual._replace(seconds=1.5 * usual.seconds)
        return usual
