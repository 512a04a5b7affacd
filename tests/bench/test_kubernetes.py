"""Tables and goals of the Kubernetes benchmark."""

import pytest

from bench import generator, kubernetes_load
from bench.figures import BenchError
from bench.kubernetes_load import Phase
from bench.load import Run
from bench.parts import kubernetes

OBJECTS = 10_000


def _phase(name: str, calls: int, *, faults: int = 0, cpu_us: int = 1_000_000) -> Phase:
    return Phase(
        name=name,
        calls=calls,
        errors=0,
        first_error="",
        elapsed_us=1_000_000,
        p50_us=1_000,
        p99_us=2_000,
        events_late_us=3_000,
        watch_faults=faults,
        writes=500,
        cpu_us=[cpu_us],
    )


def _phases(calls: int, *, cpu_us: int, without: str = "") -> dict[str, Phase]:
    names = [load.phase for load in kubernetes.LOADS if load.phase != without]
    return {name: _phase(name, calls, cpu_us=cpu_us) for name in names}


def test_list_counts_objects_and_watch_faults_are_errors() -> None:
    phases = {**_phases(3, cpu_us=1), "create": _phase("create", 100, faults=2)}
    runs = {load.phase: result["x"][0] for load, result in _runs({"x": [phases]}).items()}
    assert runs["create"].rate == 100
    assert runs["create"].errors == 2
    assert runs["list"].rate == runs["stream"].rate == 3 * OBJECTS


def test_workload_unsupported_by_one_system_is_omitted() -> None:
    turns = {"kvstore": [_phases(3, cpu_us=1)], "etcd": [_phases(3, cpu_us=1, without="stream")]}
    assert "stream" not in {load.phase for load in _runs(turns)}


def test_goals_use_median_cpu_and_slowest_first_write() -> None:
    turns = {
        "kvstore": [_phases(1, cpu_us=cpu) for cpu in (80, 90, 300)],
        "etcd": [_phases(1, cpu_us=100)] * 3,
    }
    cpu, first = kubernetes.overall_goals(turns, {"kvstore": [5.0, 21.0], "etcd": [1.0, 1.0]})
    assert (cpu.result, cpu.met) == ("0.90 times etcd's", True)
    assert (first.result, first.met) == ("21.0 ms", False)
    alone, _ = kubernetes.overall_goals({"kvstore": turns["kvstore"]}, {"kvstore": [5.0]})
    assert not alone.met


def test_overall_table_has_one_column_per_system() -> None:
    turns = {name: [_phases(1, cpu_us=1_000_000)] for name in ("kvstore", "etcd")}
    table = kubernetes.overall_table(turns, {"kvstore": [5.0, 7.0], "etcd": [1.0]}, "")
    assert {len(row) for row in table.rows} == {3}
    # Seven workloads of one second each; RangeStream is excluded.
    assert table.rows[0][1:] == ["7.0", "7.0"]
    assert table.rows[1][1:] == ["7.0", "1.0"]


def test_failed_calls_abort_the_measurement(monkeypatch: pytest.MonkeyPatch) -> None:
    failed = b'RESULT {"name":"get","calls":9,"errors":2,"first_error":"gone","elapsed_us":1,'
    failed += b'"p50_us":1,"p99_us":1,"events_late_us":0,"watch_faults":0,"writes":0}\n'
    monkeypatch.setattr(kubernetes_load, "build", lambda: None)
    monkeypatch.setattr(generator, "lines", lambda *_: iter(["START\n", failed.decode()]))
    with pytest.raises(BenchError, match="get: 2 failed: gone"):
        kubernetes_load.run(["http://a:1"], [], 1, 1)


def _runs(turns: kubernetes.PhaseResults) -> dict[kubernetes.Load, dict[str, list[Run]]]:
    return kubernetes.as_runs(turns, OBJECTS)
