"""The Redis and PySyncObj baselines."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from bench import baselines, pysyncobj_node
from bench.baselines import Claim
from bench.figures import BenchError

CSV = """\
"test","rps","avg_latency_ms","min_latency_ms","p50_latency_ms","p95_latency_ms","p99_latency_ms",\
"max_latency_ms"
"SET","20000.00","1.2","0.3","1.125","3.0","4.500","9.9"
"""
STATS = "# Commandstats\r\ncmdstat_set:calls={},usec=9,usec_per_call=1.0,rejected_calls={},{}\r\n"


def test_redis_benchmark_output_is_parsed() -> None:
    run = baselines.parse_redis(CSV, 40_000)
    assert run is not None
    assert (run.rate, run.p50_us, run.p99_us, run.errors) == (20_000, 1_125, 4_500, 0)


def test_rejected_redis_puts_are_detected() -> None:
    assert baselines.sets_done("# Commandstats\r\n") == 0
    assert baselines.sets_done(STATS.format(17, 0, "failed_calls=0")) == 17
    with pytest.raises(BenchError, match="rejected"):
        baselines.sets_done(STATS.format(17, 0, "failed_calls=2"))


def test_claim_is_kept_only_while_the_source_supports_it(tmp_path: Path) -> None:
    (tmp_path / "journal.py").write_text("os.fsync(descriptor)")
    absent = Claim(guarantee="a", file="journal.py", text="fsync", present=False)
    present = Claim(guarantee="b", file="journal.py", text="fsync", present=True)
    lost = Claim(guarantee="c", file="gone.py", text="fsync", present=False)
    assert baselines.verified_claims(tmp_path, [absent, present, lost]) == [present]


class _Dict:
    """A replicated dict that calls back immediately instead of from the library's thread."""

    def __init__(self) -> None:
        self.keys: list[str] = []

    def set(self, key: str, value: bytes, callback: Any) -> None:
        assert len(value) == 256
        self.keys.append(key)
        callback(None, 0)


def test_load_waits_for_in_flight_puts() -> None:
    store = _Dict()
    run = pysyncobj_node.Load(store, 0.0, 0).run()
    assert (run.requests, run.errors) == (pysyncobj_node.IN_FLIGHT, 0)
    assert len(set(store.keys)) == pysyncobj_node.IN_FLIGHT
