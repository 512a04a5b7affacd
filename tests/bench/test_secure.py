"""Tables and goals of the benchmark with TLS and authentication."""

from bench.load import Run
from bench.parts import secure
from bench.secure_load import Load, Result

NAMES = ("kvstore", "etcd")
PUT = Load("put", "put", 64, goal=2.5)
LIGHT = Load("light client beside writers", "put", 512, goal=0.1, light=True)


def _result(rate: int, light_p99_ms: int = 0) -> Result:
    heavy = Run(rate, 1_000_000, 1, 1, rejected=0, broken=0, cpu_us=1_000_000)
    return Result(heavy, Run(100, 1_000_000, 1, light_p99_ms * 1000, rejected=0, broken=0))


RESULTS = {
    PUT: {"kvstore": [_result(2_400)], "etcd": [_result(1_000)]},
    LIGHT: {
        "kvstore": [_result(50, ms) for ms in (10, 40, 90)],
        "etcd": [_result(20, ms) for ms in (200, 100, 1_000)],
    },
}


def test_rates_must_be_high_and_latencies_low() -> None:
    assert [(goal.result, goal.met) for goal in secure.goals(RESULTS, NAMES)] == [
        ("2.40 times etcd's rate", False),
        ("0.09 times etcd's", True),
    ]


def test_light_client_table_shows_the_heavy_rate() -> None:
    rows = secure.tables(RESULTS, NAMES)[-1].rows
    assert rows == [[LIGHT.title, "40.0", "50", "0", "200.0", "20", "0", "**0.09**"]]


def test_one_load_on_one_system_has_one_table_and_no_goals() -> None:
    results = {LIGHT: {"kvstore": RESULTS[LIGHT]["kvstore"]}}
    (table,) = secure.tables(results, NAMES[:1])
    assert len(table.header) == len(table.rows[0]) == 4
    assert secure.goals(results, NAMES[:1]) == []
