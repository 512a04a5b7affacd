"""Overhead of the gateway, compared with nginx, HAProxy and Traefik."""

import contextlib
import hashlib
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import Final

from bench.figures import Goal, Section, Table
from bench.gateway_load import IN_FLIGHT, KEY, Workload, connected, signed_in_users
from bench.growth import running, section
from bench.load import Run
from bench.parts import Options, plural, say
from bench.proxies import AUTH_PORT, INSTANCE_PORTS, Proxy, backends, others, ours, service
from bench.systems import System
from bench.systems import ours as our_store
from kvstore.cli.serve.cluster_nodes import HOST
from kvstore.client import connect

SERVICES: Final = 1_000
USERS: Final = 1_500
USERS_QUICK: Final = 100
WITH_USERS: Final = ("kvstore", "nginx", "Traefik")
TO_NGINX_MIN: Final = 0.5
P99_TO_NGINX_MAX: Final = 2.0
CPU_TO_TRAEFIK_MAX: Final = 0.75
AUTH_TO_TRAEFIK_MIN: Final = 1.0

TEXT: Final = """\
A Go program keeps {in_flight} requests for a short response from nginx in flight through each
gateway, for {rounds} of {seconds} s. It opens its connections first, so handshakes are not
measured. Each request has its own path and trace, and 1% of the traces are sampled.
Each gateway has one worker and keeps its connections to the instances
alive. kvstore also authenticates the caller by API key, and records traces and metrics. With TLS,
the instances still use plain HTTP.

In the workloads with users, {users:,} browsers take turns, each with its own TLS connection,
cookies and RS256 JWT, and the gateways write buffered access logs. Only kvstore checks the tokens,
on a route with `allow`. It verifies each signature once, before the measured time.

With an auth service, the same browsers send only their cookies, and each gateway asks nginx about
every request and passes on the user: nginx with `auth_request`, and Traefik with `ForwardAuth`.
Only kvstore also logs and traces the check.

The load generator and the instances share the cores with the gateway, which limits the highest
rates. CPU time per request is therefore the better comparison.{absent}
"""

type Results = Mapping[str, Sequence[Run]]
"""Runs in round order, keyed by gateway name."""


def measure(options: Options, base_dir: Path) -> Section:
    """Load each gateway in turn. Takes about 45 seconds per round.

    Raises:
        BenchError: A gateway did not start or respond.
    """
    competitors, absent = others()
    workloads: dict[str, Results] = {}
    goals = []
    users = USERS_QUICK if options.quick else USERS
    store = our_store(first_port=16_100, nodes=1)
    with running(store, base_dir), _all_started([backends()], base_dir, 1):
        gateways = [ours(store.urls[0]), *competitors]
        _register(store, range(1))
        with _all_started(gateways, base_dir, 1):
            workloads["1 service"] = _rounds(gateways, Workload(), options)
            workloads["TLS"] = _rounds(gateways, Workload("https"), options)
        goals += goals_of(workloads["1 service"], "1 service")
        goals += goals_of(workloads["TLS"], "with TLS")
        _register(store, range(1, SERVICES))
        with _all_started(gateways, base_dir, SERVICES):
            many = _rounds(gateways, Workload(services=SERVICES), options)
        workloads[plural(SERVICES, "service")] = many
        for title, results in _user_workloads(store, gateways, users, options, base_dir).items():
            workloads[title] = results
            goals += cpu_goals(results, title)
        checked = _auth_workload(store, gateways, users, options, base_dir)
        workloads["users with an auth service"] = checked
        goals += auth_goals(checked)
    text = TEXT.format(
        in_flight=IN_FLIGHT,
        users=users,
        rounds=plural(options.rounds, "round"),
        seconds=options.seconds,
        absent="".join(f"\n\n{name} was skipped: it is not installed." for name in absent),
    )
    versions = [each.version for each in gateways]
    return section("gateway", "Gateway", text, versions, tables(workloads), goals)


@contextlib.contextmanager
def _all_started(
    proxies: Sequence[Proxy], base_dir: Path, services: int, **options: bool
) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        for proxy in proxies:
            stack.callback(proxy.stop)
            proxy.start(base_dir, services, **options)
        yield


def _register(store: System, services: range) -> None:
    """Register the instances of some services, and one consumer in the store."""
    digest = hashlib.sha256(KEY.encode()).hexdigest()
    with connect(store.urls) as db:
        db.put("gateway/consumers/bench", f'{{"keys": [{{"sha256": "{digest}"}}]}}')
        for number in services:
            for port in INSTANCE_PORTS:
                db.put(f"services/{service(number)}/{port}", f"{HOST}:{port}")


def _user_workloads(
    store: System, gateways: Sequence[Proxy], users: int, options: Options, base_dir: Path
) -> dict[str, Results]:
    """Measure signed-in users over both HTTP versions."""
    compared = [each for each in gateways if each.name in WITH_USERS]
    issuer, callers = signed_in_users(users)
    route = f"{{service: {service(0)}, by_name: true, allow: {{consumers: ['*']}}}}"
    with contextlib.ExitStack() as stack:
        db = stack.enter_context(connect(store.urls))
        db.put("gateway/issuers/users", issuer)
        stack.enter_context(_all_started(compared, base_dir, 1, has_access_log=True))
        # Only now, because the readiness check has no token.
        db.put("gateway/routes/users", route)
        return {
            "users over HTTP/1.1": _rounds(compared, Workload("https", callers=callers), options),
            "users over HTTP/2": _rounds(compared, Workload("h2", callers=callers), options),
        }


def _auth_workload(
    store: System, gateways: Sequence[Proxy], users: int, options: Options, base_dir: Path
) -> Results:
    """Measure signed-in users whose requests an auth service must admit."""
    compared = [each for each in gateways if each.name in WITH_USERS]
    callers = [
        {name: value for name, value in headers.items() if name != "Authorization"}
        for headers in signed_in_users(users)[1]
    ]
    auth = "service: auth, path: /verify, user_header: X-User-Id, headers: [X-User-Id]"
    route = f"{{service: {service(0)}, by_name: true, allow: {{groups: [users]}}}}"
    with connect(store.urls) as db:
        db.put("services/auth/1", f"{HOST}:{AUTH_PORT}")
        db.put("gateway/issuers/users", f"{{{auth}, groups: [users]}}")
        db.put("gateway/routes/users", route)
    with _all_started(compared, base_dir, 1, has_access_log=True, asks_auth_service=True):
        return _rounds(compared, Workload("https", callers=callers), options)


def _rounds(gateways: Sequence[Proxy], workload: Workload, options: Options) -> Results:
    results: dict[str, list[Run]] = defaultdict(list)
    offset = 0 if workload.protocol == "http" else 1
    with contextlib.ExitStack() as stack:
        loads = [
            (one.name, stack.enter_context(connected(one.port + offset, workload, one.pids)))
            for one in gateways
        ]
        for number in range(options.rounds):
            for name, load in loads if number % 2 == 0 else loads[::-1]:
                run = load(options.seconds)
                results[name].append(run)
                progress = f"{name}: {run.rate:,.0f}/s, {_cpu(run):.0f} µs"
                say(f"gateway: {workload.protocol}, round {number + 1}: {progress}")
    return results


def tables(workloads: Mapping[str, Results]) -> list[Table]:
    """Tabulate the results, with one row per workload and one column per gateway."""
    names = dict.fromkeys(name for results in workloads.values() for name in results)
    return [
        Table(
            header=["workload", *names],
            rows=[
                [title, *(cell(results, name) if name in results else "" for name in names)]
                for title, results in workloads.items()
            ],
            caption=caption,
        )
        for caption, cell in (
            ("Requests per second, and the ratio to nginx.", _rate_cell),
            ("The gateway's CPU time per request, in µs.", _cpu_cell),
            ("99th percentile of latency, in ms.", _p99_cell),
        )
    ]


def _rate_cell(results: Results, name: str) -> str:
    cell = f"{median(map(_rate, results[name])):,.0f}"
    if name != "nginx":
        cell += f" ({_ratio(results, name, 'nginx', _rate):.2f})"
    errors = sum(run.errors for run in results[name])
    return f"{cell}, {plural(errors, 'error')}" if errors else cell


def _cpu_cell(results: Results, name: str) -> str:
    return f"{median(map(_cpu, results[name])):,.0f}"


def _cpu(run: Run) -> float:
    return run.cpu_us / run.succeeded


def _p99_cell(results: Results, name: str) -> str:
    return f"{median(run.p99_us for run in results[name]) / 1e3:.1f}"


def _rate(run: Run) -> float:
    return run.rate


def _ratio(results: Results, name: str, other: str, value: Callable[[Run], float]) -> float:
    pairs = zip(results[name], results[other], strict=True)
    return median(value(one) / value(two) for one, two in pairs)


def goals_of(results: Results, what: str) -> list[Goal]:
    """Return the goals relative to nginx."""
    rate = _ratio(results, "kvstore", "nginx", _rate)
    p99 = _ratio(results, "kvstore", "nginx", lambda run: run.p99_us)
    return [
        _goal(
            f"requests through the gateway, {what}",
            f"at least {TO_NGINX_MIN} times nginx",
            f"{rate:.2f} times nginx's rate",
            met=rate >= TO_NGINX_MIN,
        ),
        _goal(
            f"p99 through the gateway, {what}",
            f"at most {P99_TO_NGINX_MAX:.0f} times nginx",
            f"{p99:.2f} times nginx's",
            met=p99 <= P99_TO_NGINX_MAX,
        ),
    ]


def cpu_goals(results: Results, what: str) -> list[Goal]:
    """Return the goal for CPU time per request, if Traefik was measured."""
    if "Traefik" not in results:
        return []
    times = _ratio(results, "kvstore", "Traefik", _cpu)
    to_nginx = _ratio(results, "kvstore", "nginx", _cpu)
    return [
        _goal(
            f"gateway CPU per request, {what}",
            f"at most {CPU_TO_TRAEFIK_MAX} times Traefik",
            f"{to_nginx:.2f} times nginx's, {times:.2f} times Traefik's",
            met=times <= CPU_TO_TRAEFIK_MAX,
        )
    ]


def auth_goals(results: Results) -> list[Goal]:
    """Return the goal for requests that an auth service checks, if Traefik was measured."""
    if "Traefik" not in results:
        return []
    times = _ratio(results, "kvstore", "Traefik", _rate)
    to_nginx = _ratio(results, "kvstore", "nginx", _rate)
    return [
        _goal(
            "requests through the gateway, with an auth service",
            "at least as many as Traefik",
            f"{to_nginx:.2f} times nginx's rate, {times:.2f} times Traefik's",
            met=times >= AUTH_TO_TRAEFIK_MIN,
        )
    ]


def _goal(what: str, wanted: str, result: str, *, met: bool) -> Goal:
    return Goal(what=what, wanted=wanted, result=result, met=met)
