"""A service that reads its configuration URL or file at startup, and responds with it."""

import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.request import Request, urlopen

SLOW_SECONDS = 0.8


def _fetch(url: str, token_file: str) -> bytes:
    headers = {"Authorization": f"Bearer {Path(token_file).read_text().strip()}"}
    with urlopen(Request(url, headers=headers)) as response:
        document, reason = response.read(), response.headers.get("X-Kvstore-Stale-Reason", "")
    # A busy host can delay the members, but they must not reject the read.
    assert not reason.startswith("status"), reason
    return bytes(document)


def serve(port: str, source: str, token_file: str = "") -> None:
    """Serve until the process is stopped. Without a token, the source is a file."""
    document = _fetch(source, token_file) if token_file else Path(source).read_bytes()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            if self.path.endswith("/slow"):
                time.sleep(SLOW_SECONDS)
            self.send_response(200)
            self.send_header("Content-Length", str(len(document)))
            self.end_headers()
            self.wfile.write(document)

        def log_message(self, *_: object) -> None:
            """Log nothing."""

    ThreadingHTTPServer.request_queue_size = 64
    ThreadingHTTPServer(("127.0.0.1", int(port)), Handler).serve_forever()


if __name__ == "__main__":
    serve(*sys.argv[1:])
