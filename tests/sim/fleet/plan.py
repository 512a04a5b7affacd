"""The fleet, the change and the disturbances that a seed chooses."""

import random

import msgspec

BASE = b"config/base/"
HARMS = ("crash", "never-ready", "errors", "unhealthy", "unready", "check")
"""How a change hurts: the last three show only in the health check, ``--ready`` or ``--check``."""
DISTURBANCES = ("crash-loop", "deployment", "killed-command", "election", "outage", "abort")


class Service(msgspec.Struct, frozen=True):
    """Instances that run under ``kvstore run``, or reload in place.

    Attributes:
        differs_by_host: Whether each instance has a layer and a command line of its own.
    """

    name: str
    size: int
    restarts: bool = True
    max_down: str = "25%"
    differs_by_host: bool = False

    @property
    def prefixes(self) -> list[bytes]:
        return [BASE, f"config/{self.name}/".encode()]


class Plan(msgspec.Struct, frozen=True):
    """One rollout and its circumstances.

    Attributes:
        services: The first one is the victim of a harmful change.
        is_shared: Whether the change is to the layer that all services read.
        harm: One of ``HARMS``, ``disappears``, or empty for a harmless change.
        failure_share: The share of requests that fail if the harm is ``errors``.
        background_share: The share of requests that fail for other reasons.
        rate: The requests per second of each instance.
        driver: ``command``, ``leader``, or ``approval`` for the leader after an approval.
        disturbances: The seconds after the start at which each of ``DISTURBANCES`` happens.
        is_retry: Whether it starts just after a change that failed requests was rolled back.
    """

    services: tuple[Service, ...]
    is_shared: bool = False
    harm: str = ""
    failure_share: float = 0.3
    background_share: float = 0.02
    rate: int = 20
    gateways: int = 1
    driver: str = "command"
    steps: tuple[str, ...] = ("1", "25%", "100%")
    bake_seconds: int = 10
    members: int = 1
    disturbances: tuple[tuple[float, str], ...] = ()
    is_retry: bool = False

    @property
    def key(self) -> bytes:
        return BASE + b"shared" if self.is_shared else self.services[0].prefixes[1] + b"own"

    def has(self, disturbance: str) -> bool:
        return any(name == disturbance for _, name in self.disturbances)


def any_plan(rng: random.Random) -> Plan:
    """Choose everything. Most fleets are small, because a seed costs as much as its instances."""
    harm = rng.choice(HARMS) if rng.random() < 0.65 else ""
    needs_run = harm in ("crash", "never-ready", "unready")
    services = tuple(
        Service(
            name,
            rng.randint(9, 50) if rng.random() < 0.015 else rng.choice((1, 2, 2, 3, 4, 8 - 5 * n)),
            (needs_run and name == "shop") or rng.random() < 0.7,
            rng.choice(("25%", "25%", "50%", "2")),
        )
        for name, n in [("shop", 0), ("web", 1), ("cart", 1)][: rng.choice((1, 1, 2, 2, 3))]
    )
    is_visible = harm in ("errors", "unhealthy")
    names = rng.sample(DISTURBANCES, rng.choice((0, 1, 1, 2)))
    return Plan(
        services,
        is_shared=rng.random() < 0.6,
        harm=harm,
        failure_share=rng.choice((0.3, 1.0)),
        background_share=rng.choice((0.0, 0.02)),
        rate=20 if is_visible or rng.random() < 0.8 else 0,
        gateways=rng.choice((1, 1, 2) if is_visible else (0, 1, 1, 2)),
        driver=rng.choice(("command", "command", "leader", "approval")),
        steps=rng.choice((("1", "25%", "100%"), ("1", "100%"), ("1", "100%"), ("25%", "100%"))),
        bake_seconds=12 if harm == "errors" else 6,
        members=3 if "election" in names and rng.random() < 0.15 else 1,
        disturbances=tuple(sorted((rng.uniform(0, 12), name) for name in names)),
    )


def good_plan(rng: random.Random) -> Plan:
    """Choose a harmless change under 2% background errors, with the default steps and bake time."""
    return Plan((Service("shop", rng.randint(1, 8), rng.random() < 0.7),), bake_seconds=60)


def bad_plan(rng: random.Random) -> Plan:
    """Like ``good_plan``, for a change that fails 30% of requests."""
    return msgspec.structs.replace(good_plan(rng), harm="errors")


def retry_plan(rng: random.Random) -> Plan:
    """Choose the same bad change again, or its fix, while gateways still count its failures."""
    return Plan(
        (Service("shop", rng.randint(1, 3), rng.random() < 0.3),),
        harm=rng.choice(("errors", "")),
        failure_share=rng.choice((0.3, 1.0)),
        driver=rng.choice(("command", "leader")),
        bake_seconds=20,
        is_retry=True,
    )


def render_plan(rng: random.Random) -> Plan:
    """Choose programs whose reports outlive their registrations, as under ``render``.

    The change may crash them. Otherwise, a canary is stopped, or an outage expires registrations.
    """
    harm = rng.choice(("disappears", ""))
    names = rng.sample(("killed-command", "election"), rng.randint(0, 1))
    if not harm:
        names.append(rng.choice(("stopped-canary", "expired-registrations")))
    return Plan(
        (Service("shop", rng.randint(2, 4), restarts=False),),
        harm=harm,
        gateways=rng.randint(0, 1),
        driver=rng.choice(("command", "leader", "approval")),
        steps=("1", "100%"),
        bake_seconds=6,
        disturbances=tuple(sorted((rng.uniform(2, 5), name) for name in names)),
    )


def restart_plan(rng: random.Random) -> Plan:
    """Choose a harmless change, during which a canary is restarted, and starts slowly."""
    return Plan(
        (Service("shop", rng.choice((2, 2, 3, 4))),),
        driver=rng.choice(("command", "leader")),
        steps=("1", "100%"),
        bake_seconds=10,
        disturbances=((rng.uniform(2, 6), "restarted-canary"),),
    )


def hosts_plan(rng: random.Random) -> Plan:
    """Choose another plan, for instances that have only their service in common."""
    plan = rng.choice((any_plan, restart_plan))(rng)
    services = (msgspec.structs.replace(each, differs_by_host=True) for each in plan.services)
    return msgspec.structs.replace(plan, services=tuple(services))


PLANS = {
    "any": any_plan,
    "good": good_plan,
    "bad": bad_plan,
    "retry": retry_plan,
    "render": render_plan,
    "restart": restart_plan,
    "hosts": hosts_plan,
}
