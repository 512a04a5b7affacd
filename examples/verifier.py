"""An auth service that accepts an ``apikey`` header or a JWT signed with a shared secret.

Usage: python verifier.py PORT KEYS_FILE

KEYS_FILE is a JSON object that maps the SHA-256 hash of each API key to its user. The variable
JWT_SECRET holds the secret of HS256 tokens; without it, only API keys are accepted.
"""

import json
import os
import sys
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import quote

import jwt

PORT = int(sys.argv[1])
USERS: dict[str, str] = json.loads(Path(sys.argv[2]).read_text("utf-8"))
SECRET = os.environ.get("JWT_SECRET", "")


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"  # keeps connections open

    def user(self) -> str:
        """Return the user whom the request's credential identifies, or an empty string."""
        if key := self.headers.get("apikey"):
            return USERS.get(sha256(key.encode()).hexdigest(), "")
        scheme, _, token = self.headers.get("Authorization", "").partition(" ")
        if scheme.lower() != "bearer" or not SECRET:
            return ""
        try:
            # If your tokens have an 'aud' claim, pass audience= too.
            secret = jwt.Key.load(SECRET, "HS256")
            claims = jwt.decode(token, secret, options={"require": ["exp", "sub"]})
        except jwt.InvalidTokenError:
            return ""
        return str(claims["sub"])

    def do_GET(self) -> None:
        if user := self.user():
            self.send_response(200)
            self.send_header("X-User-Id", quote(user, safe="@|:"))  # no line breaks in a header
        else:
            self.send_response(401)
            self.send_header("WWW-Authenticate", "Bearer")
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Log nothing: the gateway's access log has every check."""


ThreadingHTTPServer.request_queue_size = 128  # The default of 5 drops bursts of connections.
ThreadingHTTPServer((os.environ.get("LISTEN_HOST", "127.0.0.1"), PORT), Handler).serve_forever()
