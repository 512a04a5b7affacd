"""Pairs of layers, whose merged documents are read in every format."""

from itertools import permutations
from typing import Any, Final

from tests.compatibility.differential.rest import Request, Session

_FILES: Final = {
    "yaml": (
        "format=yaml",
        "db: {port: 5432, host: db1, ssl: true}\nhosts: [a, b, c]\nzip: '01234'\nratio: 1.10\n"
        "servers: [{name: x, port: 1}, {name: z, port: 2}]\nnone: null\nempty: {}\n",
    ),
    "json": ("format=json", '{"db": {"port": "6432"}, "hosts": ["d"], "text": "grüße\\n\\"$x"}'),
    "dotted": ("format=properties", "db.host=db2\ndb.pool-size=5\n"),
    "env": ("format=env", "DB_HOST=db3\nLOG_LEVEL=debug\n"),
    "whole": ("format=yaml&whole", "# Stored as one key.\ndb: {port: 7432}\n"),
    "bare": ("format=yaml", "db:\n  # port: 9432\n"),
}
_KEYS: Final = {
    "plain": {"db/port": "8432", "db/ssl": "false", "limits": '{"rps": 5}', "line": "text\n"},
    "items": {"hosts%5B0%5D": "e", "servers%5B1%5D.port": "3"},
}

LAYERS: Final = [
    [f"layers/{name}/" for name in names]
    for size in (1, 2)
    for names in permutations(_FILES | _KEYS, size)
]


def record(session: Session) -> dict[str, Any]:
    """Store the layers, and return each document's exact text, so that its order counts too."""
    for name, (query, text) in _FILES.items():
        session.require("PUT", f"/v1/config?prefix=layers/{name}/&{query}", text)
    for name, values in _KEYS.items():
        for key, value in values.items():
            session.require("PUT", f"/v1/kv/layers/{name}/{key}", value)
    requests = [
        Request("GET", f"/v1/config?prefix={'&prefix='.join(prefixes)}&format={name}")
        for prefixes in LAYERS
        for name in ("json", "yaml", "properties", "env", "dotenv")
    ]
    return {str(request): session.send(request) for request in requests}
