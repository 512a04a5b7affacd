"""Gets the one-time code of a single sign-on from the person's browser."""

import os
import queue
import socketserver
import sys
import threading
import webbrowser
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from typing import Final
from urllib.parse import parse_qsl, urlsplit

import click

WAIT_SECONDS: Final = 600.0
"""As long as the console gives a person to sign in at the provider."""
_REQUEST_SECONDS: Final = 10.0
_POLL_SECONDS: Final = 0.05


def has_browser() -> bool:
    """Return whether a browser can open on this machine, and so reach its loopback address."""
    if os.getenv("SSH_CONNECTION"):
        return False
    # Without a display, Python would start a terminal browser, which cannot run the console.
    has_display = sys.platform in ("darwin", "win32") or any(
        map(os.getenv, ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER"))
    )
    with suppress(webbrowser.Error):
        return has_display and bool(webbrowser.get())
    return False


def pasted_code(console: str, challenge: str) -> str:
    """Print the link, and read the code that the console shows.

    Raises:
        click.ClickException: The input has no code.
    """
    link = f"{console}/ui/?login={challenge}"
    click.echo(f"Open this link in a browser, and sign in:\n\n  {link}\n", err=True)
    click.echo("Paste the code: ", err=True, nl=False)
    if code := sys.stdin.readline().strip():
        return code
    raise click.ClickException(
        "no code was entered; to log in with a password, run 'kvstore login NAME'"
    )


def received_code(console: str, challenge: str) -> str:
    """Open the link, and wait for the console to redirect to a loopback port (RFC 8252 §7.3).

    Raises:
        click.ClickException: No code arrived in time.
    """
    with _Listener(challenge) as listener:
        link = f"{console}/ui/?login={challenge}&port={listener.server_address[1]}"
        click.echo(
            f"Sign in in your browser. If none opens, visit:\n\n  {link}\n\n"
            "For a browser on another machine, use --no-browser.",
            err=True,
        )
        threading.Thread(target=listener.serve_forever, args=(_POLL_SECONDS,), daemon=True).start()
        try:
            # Some browsers' commands return only when their window closes.
            threading.Thread(target=webbrowser.open, args=(link,), daemon=True).start()
            return listener.codes.get(timeout=WAIT_SECONDS)
        except queue.Empty:
            raise click.ClickException(
                f"nobody signed in within {WAIT_SECONDS / 60:.0f} minutes; log in again"
            ) from None
        finally:
            listener.shutdown()


class _Listener(socketserver.ThreadingTCPServer):
    """The loopback server. It has threads, because browsers open connections that stay idle."""

    daemon_threads = True

    def __init__(self, challenge: str) -> None:
        super().__init__(("127.0.0.1", 0), _Redirect)
        self.challenge = challenge
        self.codes: queue.Queue[str] = queue.Queue(1)

    def handle_error(self, request: object, client_address: object) -> None:
        """Ignore a connection that broke, or that sent no valid request."""


class _Redirect(BaseHTTPRequestHandler):
    """Accepts the console's redirect. Any other request leaves the command waiting."""

    server: _Listener
    timeout = _REQUEST_SECONDS

    def do_GET(self) -> None:
        query = dict(parse_qsl(urlsplit(self.path).query))
        if query.get("challenge") != self.server.challenge or "code" not in query:
            self.send_error(HTTPStatus.NOT_FOUND)
            return
        body = b"You can close this tab, and return to your terminal.\n"
        try:
            self.send_response(HTTPStatus.OK)
            self.send_header("Content-Type", "text/plain")
            self.send_header("Content-Length", str(len(body)))
            self.send_header("Cache-Control", "no-store")
            self.end_headers()
            self.wfile.write(body)
        finally:
            with suppress(queue.Full):
                self.server.codes.put_nowait(query["code"])

    def log_message(self, *_: object) -> None:
        """Keep the code off the terminal."""
