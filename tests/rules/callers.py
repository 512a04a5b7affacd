"""Every command, REST route and console screen, under each rule that applies to it.

The tests of a rule run each of its callers, so a new row also needs a way to run it.
"""

from typing import NamedTuple


class Callers(NamedTuple):
    """Names of commands, routes and screens."""

    commands: list[str]
    routes: list[str]
    screens: list[str]


def _callers(commands: str = "", routes: str = "", screens: str = "") -> Callers:
    lists = (text.split(",") if text else [] for text in (commands, routes, screens))
    return Callers(*([" ".join(name.split()) for name in names] for names in lists))


JUDGE_SERVICES = _callers(
    "service list, gateway status, doctor", "GET /v1/service-summaries", "overview, services"
)
EDIT_DOCUMENTS = _callers(
    "put, edit, apply, rollout start", "PUT /v1/config, PATCH /v1/config", "document, bulk, key"
)
GRANT_FOLDERS = _callers("token create, init client")
COVER_NEIGHBORS = _callers(
    "role grant-permission, del, txn, apply, rollout start",
    "",
    "users, bulk, past",
)
RENAME_KEYS = _callers("cp, mv", screens="bulk")
CHANGE_ROUTES = _callers(
    """
    put, del, txn, edit, cp, mv, revert, history, apply, diff, rollout start, lease revoke,
    gateway apply, gateway diff, gateway delete, undo, promote
    """
)
HIDE_VALUES = _callers(screens="overview, services")

REVERT_FOLDERS = _callers(routes="POST /v1/revert/{prefix}")
"""``changes/test_reverts.py`` runs these."""
UNDO_AND_PROMOTE = _callers("undo, promote", "POST /v1/undo/{prefix}, POST /v1/promote/{prefix}")
"""``changes/test_undo.py`` and ``changes/test_promotions.py`` run these."""
DELETE_PREFIXES = _callers(routes="DELETE /v1/kv/{key}, POST /v1/txn")
"""``changes/test_deletions.py`` runs these."""

UNRELATED = _callers(
    """
    init cluster, init member, init renew, init reset-password, init revoke, init rotate-ca,
    serve, cluster, get, watch, tree, search, export, policy delete, policy get,
    policy list, policy set, policy update, explain, readers, run, render, rollout abort,
    rollout approve, rollout list, rollout resume, rollout status, lease grant, lease keep-alive,
    lease list, lease timetolive, lock, elect, service drain, service leave,
    service register, service watch, gateway consumer add,
    gateway consumer add-key, gateway consumer list, gateway consumer remove-key,
    gateway explain, gateway get,
    login, logout, whoami, access, team add,
    gateway run, agent, auth disable, auth enable, auth status, user add, user delete, user get,
    user grant-role, user list, user passwd, user revoke-role, role add, role delete, role get,
    role list, role revoke-permission, token list, token revoke, token rotate, issuer delete,
    issuer get, issuer list, issuer map, issuer set, issuer unmap, top, status, endpoint hashkv,
    endpoint health, endpoint log-level, endpoint status, member add, member list, member promote,
    member remove, member replace, member update, move-leader, alarm disarm, alarm list,
    compaction, defrag, repair-times, upgrade finalize, upgrade status, downgrade cancel,
    downgrade enable, downgrade validate, snapshot restore, snapshot save, snapshot status,
    backup, recover, import, make-mirror, version, options, completion, help,
    service deregister, service add
    """,
    """
    GET /v1/kv/{key}, PUT /v1/kv/{key}, GET /v1/services, GET /v1/services/{service},
    GET /v1/services/{service}/{instance}, PUT /v1/services/{service}/{instance},
    DELETE /v1/services/{service}/{instance}, GET /v1/service-states, GET /v1/policies,
    GET /v1/policies/{prefix}, PUT /v1/policies/{prefix}, PATCH /v1/policies/{prefix},
    DELETE /v1/policies/{prefix}, POST /v1/validate, GET /v1/config, PUT /v1/instances/{instance},
    DELETE /v1/instances/{instance}, GET /v1/rollouts/{prefix}, POST /v1/rollouts/{prefix},
    PATCH /v1/rollouts/{prefix}, GET /v1/readers/{prefix}, DELETE /v1/readers/{prefix},
    GET /v1/revisions, PUT /v1/service-definitions/{service},
    GET /v1/history/{prefix}, GET /v1/state/{prefix}, GET /v1/cluster, GET /v1/cluster/health,
    GET /v1/top, GET /v1/gateway/routes, POST /v1/gateway/explain, GET /v1/leases,
    GET /v1/leases/{lease}, GET /v1/tokens, POST /v1/tokens, PATCH /v1/tokens/{name},
    POST /v1/password, DELETE /v1/tokens/{name}, GET /v1/issuers, GET /v1/issuers/{name},
    PUT /v1/issuers/{name}, DELETE /v1/issuers/{name}, GET /v1/whoami, GET /v1/access/{key}
    """,
    """
    keys, search, explain, policies, changes, rollouts, instances, gateway, tokens, cluster,
    usage, leases, compare
    """,
)
"""These summarize no service, edit no document or route, and grant, delete or rename no prefix."""

TABLES = (
    JUDGE_SERVICES,
    EDIT_DOCUMENTS,
    GRANT_FOLDERS,
    COVER_NEIGHBORS,
    RENAME_KEYS,
    CHANGE_ROUTES,
    HIDE_VALUES,
    DELETE_PREFIXES,
    REVERT_FOLDERS,
    UNDO_AND_PROMOTE,
    UNRELATED,
)
