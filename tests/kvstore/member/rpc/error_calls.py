"""For each simple error, the calls that trigger it."""

from tests.kvstore.member.rpc.error_table import Way
from tests.kvstore.member.rpc.json_client import JsonObject, b64

A = b64(b"a")
ABSENT = 12345
PUT: JsonObject = {"requestPut": {"key": A}}
ON_A: JsonObject = {"key": A, "value": A}
ADD = "/cluster/member/add"
LEARNER: JsonObject = {"peerURLs": ["http://m9:2380"], "isLearner": True}
MOVE = "/maintenance/transfer-leadership"
DOWNGRADE = "/maintenance/downgrade"

WAYS: dict[str, Way] = {
    "EMPTY_KEY": [("/kv/put", {})],
    "KEY_NOT_FOUND": [("/kv/put", {"key": A, "ignore_value": True})],
    "VALUE_PROVIDED": [("/kv/put", {**ON_A, "ignore_value": True})],
    "LEASE_PROVIDED": [("/kv/put", {"key": A, "lease": 1, "ignore_lease": True})],
    "TOO_MANY_OPS": [("/kv/txn", {"success": [{"requestRange": {"key": A}}] * 129})],
    "DUPLICATE_KEY": [("/kv/txn", {"success": [PUT, PUT]})],
    "INVALID_SORT_OPTION": [("/kv/range", {"key": A, "sort_target": 9, "sort_order": 1})],
    "REQUEST_TOO_LARGE": [("/kv/put", {"key": A, "value": b64(bytes(1_572_864))})],
    "LEASE_NOT_FOUND": [("/lease/revoke", {"ID": ABSENT})],
    "LEASE_EXIST": [("/lease/grant", {"TTL": 60, "ID": 7})] * 2,
    "LEASE_TTL_TOO_LARGE": [("/lease/grant", {"TTL": 9_000_000_001})],
    "COMPACTED": [
        ("/kv/put", ON_A),
        ("/kv/put", ON_A),
        ("/kv/compaction", {"revision": 3}),
        ("/kv/range", {"key": A, "revision": 2}),
    ],
    "FUTURE_REVISION": [("/kv/range", {"key": A, "revision": 2})],
    "CORRUPT": [
        ("/maintenance/alarm", {"action": "ACTIVATE", "memberID": 1, "alarm": "CORRUPT"}),
        ("/kv/put", ON_A),
    ],
    "MEMBER_BAD_URLS": [("/cluster/member/add", {"peerURLs": ["bad"]})],
    "MEMBER_NOT_FOUND": [("/cluster/member/remove", {"ID": ABSENT})],
    "PEER_URL_EXIST": [("/cluster/member/add", {"peerURLs": ["http://m0:2380"]})],
    "TOO_MANY_LEARNERS": [(ADD, LEARNER), (ADD, {**LEARNER, "peerURLs": ["http://m8:2380"]})],
    "BAD_LEADER_TRANSFEREE": [(MOVE, {"targetID": ABSENT})],
    "WRONG_DOWNGRADE_VERSION_FORMAT": [(DOWNGRADE, {"version": "three"})],
    "INVALID_DOWNGRADE_TARGET_VERSION": [(DOWNGRADE, {"version": "3.5.0"})],
    "DOWNGRADE_IN_PROCESS": [(DOWNGRADE, {"action": "ENABLE", "version": "3.6.0"})] * 2,
    "UNKNOWN_METHOD": [(DOWNGRADE, {"action": 9, "version": "3.6.0"})],
    "ELECTION_NO_LEADER": [("/election/leader", {"name": A})],
    "ELECTION_NOT_LEADER": [
        ("/election/proclaim", {"leader": {"name": A, "key": A, "rev": 7, "lease": 7}})
    ],
    "ELECTION_LEADER_MISSING": [("/election/proclaim", {})],
}
