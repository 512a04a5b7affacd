"""Routing tables built from route documents."""

from kvstore.routes.dry_run import build_request_head, build_table
from kvstore.routes.errors import GatewayError
from kvstore.routes.table.table import RoutingTable

ALLOW = "allow: {groups: [staff]}"
_ADMINS, _PARTNERS = "allow: {groups: [admins]}", "allow: {groups: [partners]}"
_A, _B = "service: web, host: a.test", "service: web, host: b.test"
ROUTES = {
    "site": _A,
    "other": _B,
    "staff": f"{_A}, {ALLOW}",
    "partners": f"{_B}, {_PARTNERS}",
    "wildcard": f"service: web, host: '*.test', {_PARTNERS}",
    "public": f"{_B}, allow: anyone",
    "admin": f"{_A}, path: /admin/*, {_ADMINS}",
    "open-admin": f"{_A}, path: /admin/*, allow: anyone",
    "tenant": f"service: web, host: c.test, path: /admin/*, headers: {{x: y}}, {_ADMINS}",
    "moved": f"{_B}, path: /staff/*, rewrite: {{path: /admin/*}}, {_ADMINS}",
    "deletes": f"{_B}, methods: DELETE, {_ADMINS}",
    "export": f"{_A}, path: /admin/export, timeouts: {{response: 5m}}",
    "open-site": f"{_A}, allow: anyone",
    "open-wildcard": "service: web, host: '*.test', path: /pub/*, allow: anyone",
    "reports": "service: web, path: /reports/*",
    "legacy": f"{_A}, path: /old/*, rewrite: {{path: /new/*}}",
    "slow-calls": "service: web, host: web.internal, path: /slow/*",
    "help": f"{_A}, path: /admin/help",
    "status": f"{_A}, path: /admin/status, allow: {{groups: [monitoring]}}",
    "health": f"{_A}, path: /health, allow: anyone",
    "files": f"{_A}, path: '/files/{{name}}', allow: anyone, encoded_slashes: keep",
    "prefix": f"{_B}, path: /web/*, rewrite: {{path: /*}}",
    "template": f"{_B}, path: '/f/{{x}}/{{y}}', rewrite: {{path: '/{{y}}/{{x}}'}}",
    "internal": "service: web, host: [web, web.internal]",
    "calls": "service: web, by_name: true, allow: {groups: [services]}",
    "any-calls": "service: web, by_name: true, allow: anyone",
    "open-calls": "service: web, by_name: true",
    "preview": "host: b.test, targets: [{service: web, version: 2}], allow: {groups: [testers]}",
    "split": "host: b.test, targets: [{service: shop, weight: 99}, {service: web}]",
    "drained": "host: b.test, targets: [{service: shop}, {service: web, weight: 0}]",
    "office": f"{_B}, allow: {{addresses: [10.0.0.0/8]}}",
    "lab": f"{_B}, allow: {{addresses: [10.1.0.0/16, '2001:db8::/32']}}",
    "office-site": f"{_A}, allow: {{addresses: [10.0.0.0/8]}}",
    "office-admin": f"{_A}, path: /admin/*, allow: {{addresses: [10.0.0.0/8]}}",
    "vendor": f"{_A}, path: /admin/export, allow: {{addresses: [192.0.2.1]}}",
    "any-admin": "service: web, path: /admin/*, allow: anyone",
    "maintenance": f"{_A}, allow: anyone, respond: {{status: 503}}",
    "staff-maintenance": f"{_A}, {ALLOW}, respond: {{status: 503}}",
    "admin-calls": f"service: web, host: web.internal, path: /admin/*, {_ADMINS}",
    "versioned": f"{_A}, path: /admin/*, rewrite: {{path: /v1/*}}, {_ADMINS}",
    "office-v1": f"{_A}, rewrite: {{path: /v1/*}}, allow: {{addresses: [10.1.0.0/16]}}",
    "escape": f"{_A}, path: /admin/export, rewrite: {{path: /export}}",
    "login": "service: shop, host: a.test, path: /login/*",
    "shop-staff": f"service: shop, host: a.test, {ALLOW}",
}
"""The fields of routes that tests combine."""


def table_of(**routes: str) -> RoutingTable:
    """Return a table with these routes and one instance each of ``web`` and ``shop``."""
    stored = {f"gateway/routes/{name}".encode(): text.encode() for name, text in routes.items()}
    return build_table(stored | {b"services/web/1": b"a:1", b"services/shop/1": b"b:1"})


def status_of(table: RoutingTable, request: str, *headers: str, is_public: bool = False) -> int:
    """Return the gateway's own status for ``METHOD URL``, or 200 if the request is routed."""
    method, url = request.split()
    decision = table.decide(build_request_head(method, url, headers), 0, is_public=is_public)
    return decision.status if isinstance(decision, GatewayError) else 200


def named_table(names: str) -> RoutingTable:
    """Return a table with some of ``ROUTES``."""
    table = table_of(**{name: f"{{{ROUTES[name]}}}" for name in names.split()})
    assert not table.invalid
    return table
