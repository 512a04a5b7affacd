"""A route with CORS settings, and the headers of a preflight request."""

from tests.kvstore.routes.table.support import ALLOW

APP = "https://app.test"
API = f"""
service: web
{ALLOW}
cors:
  origins: ['HTTPS://App.test:443', 'https://*.preview.test:8443']
  methods: [GET, PUT]
  headers: [X-API-Key, Content-Type]
  expose_headers: [ETag]
  credentials: true
  max_age: 10m
response_headers:
  set: {{X-Frame-Options: DENY}}
  remove: [Server]
"""


def preflight_headers(method: str, headers: str = "", origin: str = APP) -> tuple[str, ...]:
    return (
        f"Origin: {origin}",
        f"Access-Control-Request-Method: {method}",
        f"Access-Control-Request-Headers: {headers}",
    )
