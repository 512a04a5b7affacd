"""``doctor`` and the metrics report a paused rollout and a rejecting instance."""

import pytest

import kvstore.types as t
from kvstore.member.metrics.rollouts import RECORDS_PER_SCRAPE, Census
from kvstore.member.rpc.records.rollouts import REPORTS, encode
from kvstore.store.mvcc.store import Store
from kvstore.tools.doctor.diagnose import diagnose
from kvstore.types import calls
from tests.e2e.conftest import ClusterMaker

pytestmark = pytest.mark.e2e


def test_paused_rollout_and_rejection_are_reported_until_they_end(
    new_cluster: ClusterMaker,
) -> None:
    cluster = new_cluster(size=1)
    member = cluster.members[0]

    def findings() -> tuple[list[str], float, float]:
        problems = [each.id for each in diagnose(client, cluster=False).problems]
        return (
            [each for each in problems if each.startswith(("rollout", "instances"))],
            member.metrics()["kvstore_rollouts_paused"],
            member.metrics()["kvstore_instances_rejecting"],
        )

    with cluster.client() as client:
        report = t.ConfigReportRequest(t.Reporter([b"shop/"], "a", "1"), 1, error="bad", ttl=300)
        client.call(calls.CONFIG_REPORT, report)
        rollout = t.Rollout(b"shop/", "0123abcd", [t.RolloutChange(b"shop/rps")], ["1"], 0, 1000)
        client.call(calls.ROLLOUT_START, t.RolloutStartRequest(rollout))
        assert findings() == (["rollout-paused", "instances-rejecting"], 1, 1)
        abort = t.RolloutUpdateRequest(b"shop/", rollout.id, t.RolloutAction.ABORT)
        client.call(calls.ROLLOUT_UPDATE, abort)
        report.error = ""
        client.call(calls.CONFIG_REPORT, report)
        assert findings() == ([], 0, 0)


def test_many_reports_are_counted_over_several_scrapes() -> None:
    store, count = Store(), RECORDS_PER_SCRAPE + 1
    for number in range(count):
        store.put(REPORTS + b"%d" % number, encode(t.InstanceReport(error="bad")), 1)
    store.put(REPORTS + b"copied", encode(t.InstanceReport(error="bad")), 0)
    store.publish()
    census = Census(lambda: store)
    assert [census.rejecting() for _ in range(3)] == [RECORDS_PER_SCRAPE, count, count]
