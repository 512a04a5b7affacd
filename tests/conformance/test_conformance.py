"""A short run of the comparison with etcd; ``make conformance`` runs more seeds."""

from pathlib import Path

import pytest

from tests.conformance.calls import Call
from tests.conformance.generate import sequence
from tests.conformance.grpc_servers import GrpcServer
from tests.conformance.pair import Pair
from tests.conformance.responses import Response
from tests.conformance.search import Search
from tests.conformance.servers import Server
from tests.e2e.processes import ETCD

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.skipif(ETCD is None, reason="etcd is not installed (.ci/packages.txt names it)"),
]

SEEDS = range(1, 9)
GRPC_SEEDS = range(101, 106)
MORE_SEEDS = range(201, 401)


@pytest.mark.long
@pytest.mark.timeout(400)
@pytest.mark.parametrize(
    ("make", "seeds"),
    [
        (Server, SEEDS),
        (GrpcServer, GRPC_SEEDS),
        pytest.param(Server, MORE_SEEDS, marks=pytest.mark.search),
        pytest.param(GrpcServer, MORE_SEEDS, marks=pytest.mark.search),
    ],
)
def test_etcd_and_kvstore_responses_match(tmp_path: Path, make: type[Server], seeds: range) -> None:
    with Search(tmp_path, make) as search:
        for seed in seeds:
            report = search.run(seed)
            assert report is None, report
    assert search.calls >= len(seeds) * len(sequence(1))


@pytest.fixture
def one_too_many(monkeypatch: pytest.MonkeyPatch) -> None:
    """Plant a wrong count in some kvstore delete responses; exposing it takes a put and a
    delete.
    """
    both = Pair.both

    def tampered(pair: Pair, call: Call) -> tuple[Response, Response]:
        etcd, kvstore = both(pair, call)
        if call.path == "/kv/deleterange" and kvstore.body.get("prev_kvs"):
            kvstore.body["deleted"] = str(int(kvstore.body["deleted"]) + 1)
        return etcd, kvstore

    monkeypatch.setattr(Pair, "both", tampered)


@pytest.mark.long
def test_planted_difference_is_found(tmp_path: Path, one_too_many: None) -> None:
    with Search(tmp_path) as search:
        found = next(filter(None, (search.try_(sequence(seed)) for seed in SEEDS)))
    assert found.call.path == "/kv/deleterange"


@pytest.mark.long
@pytest.mark.timeout(400)
def test_failing_sequence_is_shrunk_to_the_relevant_calls(
    tmp_path: Path, one_too_many: None
) -> None:
    with Search(tmp_path) as search:
        report = next(filter(None, map(search.run, SEEDS)))
    lines = [line for line in report.splitlines() if line.startswith("curl")]
    assert len(lines) == 2, report
    assert "/kv/put" in lines[0] or "/kv/txn" in lines[0]
    assert "/kv/deleterange" in lines[1]
    assert "prev" in lines[1]
    assert '\n- "deleted"' in report
    assert '\n+ "deleted"' in report
    assert report.startswith("seed ")
