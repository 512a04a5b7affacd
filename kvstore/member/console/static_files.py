"""The console's static files, with their caching and security headers."""

import hashlib
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from multidict import MultiMapping, istr

from kvstore.errors import Code
from kvstore.member.api.response import HttpResponse, HttpStatusError

DIRECTORY: Final = Path(__file__).with_name("static")
FILE_BYTES_MAX: Final = 1024 * 1024
"""Larger files are not served."""

TYPES: Final = {
    ".css": "text/css; charset=utf-8",
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}
"""Media types by suffix. Other files are not served."""

POLICY: Final = "; ".join(
    (
        "default-src 'none'",
        "script-src 'self'",
        "style-src 'self'",
        "img-src 'self'",
        # "self" also covers ws: on the same host and port (CSP 3, scheme-part matching).
        "connect-src 'self'",
        "base-uri 'none'",
        "form-action 'none'",
        "frame-ancestors 'none'",
        # Scripts cannot turn strings into markup, so keys and values stay text.
        "require-trusted-types-for 'script'",
        "trusted-types 'none'",
    )
)
"""Allows only the server's own files, with no inline scripts and no framing."""

GUARDS: Final = (
    f"Content-Security-Policy: {POLICY}\r\n"
    "X-Content-Type-Options: nosniff\r\n"
    "X-Frame-Options: DENY\r\n"
    # With no-referrer, browsers would send 'Origin: null' on some of the page's requests.
    "Referrer-Policy: same-origin\r\n"
    "Cross-Origin-Opener-Policy: same-origin\r\n"
    "Cross-Origin-Resource-Policy: same-origin\r\n"
).encode()
"""The security headers of every response under /ui/."""

_INDEX: Final = "index.html"
_IF_NONE_MATCH: Final = istr("If-None-Match")


class PageFile(NamedTuple):
    """A cached static file."""

    body: bytes
    head: bytes
    tag: str


class Files:
    """The static files, read once, so that an upgrade on disk does not change a member's console.

    Args:
        directory: The directory that contains ``index.html``.
    """

    def __init__(self, directory: Path) -> None:
        self._files = {
            path.relative_to(directory).as_posix(): _file(path)
            for path in directory.rglob("*")
            if path.suffix in TYPES and path.stat().st_size <= FILE_BYTES_MAX
        }

    def respond(self, path: str, headers: MultiMapping[str]) -> HttpResponse:
        """Return the response for a file.

        Args:
            path: The decoded path after ``/ui/``; empty for the index. It is only looked up in
                memory, so it cannot escape the directory.
            headers: The request headers.

        Raises:
            HttpStatusError: The file does not exist.
        """
        file = self._files.get(path or _INDEX)
        if file is None:
            raise HttpStatusError(404, Code.NOT_FOUND, "file not found; the console is at /ui/")
        if _is_cached(headers, file.tag):
            return HttpResponse(b"", None, 304, file.head)
        return HttpResponse(file.body, None, 200, file.head)


@cache
def packaged_files() -> Files:
    """Return this release's files. A member calls this before it serves."""
    return Files(DIRECTORY)


def _file(path: Path) -> PageFile:
    body = path.read_bytes()
    tag = hashlib.blake2b(body, digest_size=12).hexdigest()
    # Browsers cache the file but revalidate it on every use.
    head = f'Content-Type: {TYPES[path.suffix]}\r\nCache-Control: no-cache\r\nETag: "{tag}"\r\n'
    return PageFile(body, head.encode() + GUARDS, tag)


def _is_cached(headers: MultiMapping[str], tag: str) -> bool:
    """Check whether the browser's cached copy is current (RFC 9110 §13.1.2)."""
    etags = headers.get(_IF_NONE_MATCH, "")
    return etags.strip() == "*" or f'"{tag}"' in etags
