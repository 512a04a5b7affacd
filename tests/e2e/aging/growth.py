"""Decides whether measurements stay flat."""

import json
from collections import defaultdict
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from kvstore.agent.indexes import RESULTS_MAX
from kvstore.member.api.event_cache import EVENTS_MAX
from kvstore.member.api.rest.body_cache import ENTRIES_MAX
from kvstore.member.node.maintenance.member_health import SAMPLES_MAX
from kvstore.member.rpc.readers.table import READER_BYTES, TABLE_BYTES_MAX
from kvstore.member.server.heads import CACHED_HEADS_MAX
from kvstore.routes.services.catalog import EMPTY_SERVICES_MAX
from kvstore.store.mvcc.revision_log import BLOCK_SLOTS, SHARED_MAX

WARM_UP_SAMPLES: Final = 2
"""A process loads modules and fills caches during its first periods."""
TOLERANCES: Final = {
    "descriptors": 20,
    "threads": 6,
    "metric series": 400,
    "metric series of tenants": 4,
    "items of Histogram.counts": 400,
    "items of TlsTransport._info": 100,
    "disk bytes": 1 << 20,
    "files": 3,
    "reserved keys": 2,
    "leases": 8,
}
"""A member's figures rise once when it starts to lead, or to serve the gateway and the agent."""
OWN_OBJECTS_TOLERANCE: Final = 60
"""For the objects of one of kvstore's types, and for the items of one of their containers."""
OTHER_OBJECTS_TOLERANCE: Final = 1000
"""For other types, such as tuples, which the bounded caches also hold."""
LEAKED_PER_PERIOD_MAX: Final = 250
"""The objects that a process's hourly collection may free, on average.

A member leaves about 30. If its closed gRPC connections leak, it leaves about 900.
"""
GRPC_HEADS_MAX: Final = 1024
MESSAGE_FIELDS_MAX: Final = 2000
"""The fields of all message types, whose codecs are built on first use."""
BOUNDED: Final = {
    "items of _JsonEncodingPlan.": MESSAGE_FIELDS_MAX,
    "items of _JsonDecodingPlan.": MESSAGE_FIELDS_MAX,
    "items of SharedEvents.": EVENTS_MAX,
    "items of _Entry.source": ENTRIES_MAX,
    "kvstore.member.node.maintenance.member_health.Sample": SAMPLES_MAX,
    "items of MemberHealthSampler.": SAMPLES_MAX,
    "items of HeaderParser.": GRPC_HEADS_MAX,
    "kvstore.member.server.grpc.metadata.CallHead": GRPC_HEADS_MAX,
    "items of Indexes.": RESULTS_MAX,
    "items of _Block.": 2 * BLOCK_SLOTS,
    "items of RevisionLog._shared": SHARED_MAX,
    "items of RequestHeads.": CACHED_HEADS_MAX,
    "items of ClientReads.": TABLE_BYTES_MAX // READER_BYTES,
    "items of KnownServices.": 2 * EMPTY_SERVICES_MAX,
    "kvstore.member.server.rest_requests.RestEndpoint": CACHED_HEADS_MAX,
    "kvstore.member.api.rest.router.RestRoute": CACHED_HEADS_MAX,
}
"""The limits of caches that still fill after the warm-up, by the start of their names."""
HELD_BY_CACHE: Final = {
    "functools.partial": "items of RequestHeads._requests",
    "builtins.tuple": "items of RequestHeads._requests",
}
"""General types, each with a bounded cache that holds one object per item. Those do not count."""


def _tolerance(name: str) -> int:
    for start, limit in BOUNDED.items():
        if name.startswith(start):
            return limit
    is_own = name.startswith(("items of ", "kvstore.", "raft.", "wal."))
    return TOLERANCES.get(name, OWN_OBJECTS_TOLERANCE if is_own else OTHER_OBJECTS_TOLERANCE)


class Growth:
    """Samples by subject, such as one process or the store."""

    def __init__(self) -> None:
        self._samples: defaultdict[str, list[Mapping[str, int]]] = defaultdict(list)

    def record(self, subject: str, sample: Mapping[str, int]) -> None:
        """Add a subject's next sample."""
        self._samples[subject].append(sample)

    def check_leaked(self, subject: str, total: int) -> None:
        """Fail if a process's hourly collections have freed too much."""
        periods = len(self._samples[subject]) + 1
        assert total <= periods * LEAKED_PER_PERIOD_MAX, f"{subject} leaked {total} objects"

    def save(self, path: Path) -> None:
        """Write all samples as JSON, for the investigation of a finding."""
        path.write_text(json.dumps(self._samples))

    def judged(self) -> list[str]:
        """Return the subjects that have lived long enough to be judged."""
        return [name for name, each in self._samples.items() if len(each) >= WARM_UP_SAMPLES + 4]

    def findings(self) -> list[str]:
        """Describe each measurement whose last two samples are all above its earlier ones.

        The earlier ones are the first third after the warm-up, so that a spike or a change of the
        leader is no finding.
        """
        findings = []
        for subject in self.judged():
            samples = self._samples[subject][WARM_UP_SAMPLES:]
            for name in samples[-1]:
                cache = HELD_BY_CACHE.get(name, "")
                values = [sample.get(name, 0) - sample.get(cache, 0) for sample in samples]
                growth = min(values[-2:]) - max(values[: max(2, len(values) // 3)])
                if growth > _tolerance(name):
                    findings.append(f"{subject}: {name} grew: {values}")
        return findings
