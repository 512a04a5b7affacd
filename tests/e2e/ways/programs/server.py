"""The model and the server for the page's Python code, with the faults of ``server.js``."""

import os
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import kvstore.client


@dataclass
class Shop:
    greeting: str

    def __post_init__(self) -> None:
        os.write(1, f"loaded <{self.greeting}>\n".encode())
        if self.greeting == "crash":
            os._exit(3)
        if not self.greeting:
            raise ValueError("greeting must not be empty")


def serve(settings: kvstore.client.LiveSettings[Shop]) -> None:
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            greeting = settings.value.greeting
            self.send_response(500 if greeting == "fail" else 200)
            self.end_headers()
            self.wfile.write(greeting.encode())

        def log_message(self, *_: object) -> None:
            """Log nothing."""

    ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
