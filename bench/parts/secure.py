"""Throughput and fairness over gRPC with TLS and authentication. Takes two minutes per round."""

import contextlib
from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import Final

import trustme

from bench import rounds, secure_load
from bench.disk import DiskWaiter, sync_seconds
from bench.figures import BenchError, Goal, Section, Table
from bench.growth import running, section
from bench.load import Run
from bench.parts import Options, plural, say
from bench.processes import wait_quiet
from bench.secure_load import Load, Result
from bench.systems import System, etcd, free_first_port, ours
from kvstore.cli.serve.cluster_nodes import HOST

LOADS: Final = (
    Load("put 256 B, 1 caller", "put", 1, goal=1.2),
    Load("put 256 B, 64 callers", "put", 64, goal=2.5),
    Load("get 256 B, 64 callers", "get", 64, goal=3),
    Load("put 100 KB, 16 callers", "put", 16, 100_000, goal=1.5),
    Load("get 100 KB, 16 callers", "get", 16, 100_000, goal=1.5),
    Load("light client alone", "put", 0, light=True),
    Load("light client beside 512 small writers", "put", 512, goal=0.1, light=True),
    Load("light client beside 16 writers of 1 MB", "put", 16, 1_000_000, goal=0.1, light=True),
    Load("light client beside 32 readers of a 20 MB list", "list", 32, goal=0.1, light=True),
)
LIGHT_SECONDS_MIN: Final = 3
"""Gives 300 samples, so that the p99 is not one of the two slowest."""
WHERE: Final = "gRPC, TLS and authentication: "

TEXT: Final = """\
The nodes use TLS for clients, mutual TLS among themselves, and authentication. etcd's Go client
spreads requests over all nodes and 100 keys, for {rounds} of {seconds} s.

The light client is a second user, who starts a put and a get every 10 ms for {light_seconds} s. Its
latency covers both calls, from the scheduled time; a failure counts as 10 s."""

Results = Mapping[Load, Mapping[str, Sequence[Result]]]
"""Results in round order, keyed by workload and system."""


def measure(options: Options, base_dir: Path, only: str = "", match: str = "") -> Section:
    """Load both systems.

    Args:
        options: The length of the benchmark.
        base_dir: Directory for the certificates and the nodes' data.
        only: The only system to run; empty for all.
        match: Run only workloads whose title contains this string.

    Raises:
        BenchError: No workload matches, a system did not start, or a run failed.
    """
    loads = [load for load in LOADS if match in load.title]
    if not loads:
        titles = "\n".join(load.title for load in LOADS)
        raise BenchError(f"no workload title contains {match!r}; choose from:\n{titles}")
    ca_file, flags = write_certificates(base_dir)
    systems = []
    with contextlib.ExitStack() as stack:
        for name, create in (("kvstore", ours), ("etcd", etcd)):
            if only in {"", name}:
                system = create(free_first_port(), extra=flags, ca_file=ca_file)
                say(f"starting {system.version}, three nodes")
                systems.append(stack.enter_context(running(system, base_dir)))
                secure_load.set_up(system)
        results = _take_turns(systems, loads, options, base_dir)
    names = [system.name for system in systems]
    text = TEXT.format(
        rounds=plural(options.rounds, "round"),
        seconds=options.seconds,
        light_seconds=_light_seconds(options),
    )
    title = "gRPC with TLS and authentication"
    return section(
        "secure", title, text, systems, tables(results, names), [], goals(results, names)
    )


def write_certificates(directory: Path) -> tuple[str, list[str]]:
    """Write a CA and one certificate for all nodes, and return the CA's path and the TLS flags."""
    ca_file, cert, key = (str(directory / f"{name}.pem") for name in ("ca", "cert", "key"))
    authority = trustme.CA()
    authority.cert_pem.write_to_path(ca_file)
    issued = authority.issue_cert(HOST)
    issued.cert_chain_pems[0].write_to_path(cert)
    issued.private_key_pem.write_to_path(key)
    Path(key).chmod(0o600)
    return ca_file, [
        f"--cert-file={cert}",
        f"--key-file={key}",
        f"--peer-cert-file={cert}",
        f"--peer-key-file={key}",
        f"--peer-trusted-ca-file={ca_file}",
        "--peer-client-cert-auth",
    ]


def _light_seconds(options: Options) -> int:
    return options.seconds if options.quick else max(options.seconds, LIGHT_SECONDS_MIN)


def _take_turns(
    systems: Sequence[System], loads: Sequence[Load], options: Options, base_dir: Path
) -> Results:
    results: dict[Load, dict[str, list[Result]]] = {
        load: {system.name: [] for system in systems} for load in loads
    }
    disk = DiskWaiter(lambda: sync_seconds(base_dir / "disk"), options.rounds)
    pids = [pid for system in systems for pid in system.pids]
    for number in range(options.rounds):
        for load in loads:
            seconds = _light_seconds(options) if load.light else options.seconds
            for system in systems if number % 2 == 0 else systems[::-1]:
                wait_quiet(pids)
                disk.wait()
                result = secure_load.run(system, load, seconds)
                results[load][system.name].append(result)
                say(f"round {number + 1}: {system.name}: {load.title}: {_describe(load, result)}")
                secure_load.compact(system)
    return results


def _describe(load: Load, result: Result) -> str:
    heavy, light = result.heavy, result.light
    summary = f"{heavy.rate:,.0f}/s, {heavy.cpu_us / max(heavy.requests, 1):,.0f} µs of CPU each"
    if load.light:
        latency = f"p50 {light.p50_us / 1e3:.1f} ms, p99 {light.p99_us / 1e3:.1f} ms"
        summary = latency + (f"; heavy: {summary}" if load.callers else "")
    errors = heavy.errors + light.errors
    return summary + (f", {errors} errors" if errors else "")


def _throughput(results: Results) -> dict[Load, dict[str, list[Run]]]:
    return {
        load: {name: [result.heavy for result in each] for name, each in by_name.items()}
        for load, by_name in results.items()
        if not load.light
    }


def _p99_ratio(by_name: Mapping[str, Sequence[Result]]) -> float:
    pairs = zip(by_name["kvstore"], by_name["etcd"], strict=True)
    return median(mine.light.p99_us / theirs.light.p99_us for mine, theirs in pairs)


def tables(results: Results, names: Sequence[str]) -> list[Table]:
    """Return the tables of throughput and of the light client's latency, unless empty."""
    columns = ("p99 ms", "heavy calls/s", "errors")
    header = ["workload", *(f"{name} {column}" for name in names for column in columns)]
    rows = []
    for load, by_name in results.items():
        if not load.light:
            continue
        row = [load.title]
        for name in names:
            row += [
                f"{median(result.light.p99_us for result in by_name[name]) / 1e3:,.1f}",
                f"{median(result.heavy.rate for result in by_name[name]):,.0f}",
                str(sum(result.heavy.errors + result.light.errors for result in by_name[name])),
            ]
        if len(names) == 2:
            row.append(f"**{_p99_ratio(by_name):.2f}**")
        rows.append(row)
    if len(names) == 2:
        header.append("ratio of p99")
    caption = "Latency of the light client, and the rate that the heavy user reached in that time."
    light = Table(header=header, rows=rows, caption=caption)
    heavy = rounds.comparison(_throughput(results), names, "Successful responses per second.")
    return [table for table in (heavy, light) if table.rows]


def goals(results: Results, names: Sequence[str]) -> list[Goal]:
    """Return the throughput and latency goals, or none if only one system was measured."""
    return rounds.goals(_throughput(results), names, WHERE) + [
        Goal(
            what=f"{WHERE}p99 of a {load.title}",
            wanted=f"at most {load.goal:g} times etcd's",
            result=f"{_p99_ratio(by_name):.2f} times etcd's",
            met=_p99_ratio(by_name) <= load.goal,
        )
        for load, by_name in results.items()
        if load.light and load.goal is not None and len(names) == 2
    ]
