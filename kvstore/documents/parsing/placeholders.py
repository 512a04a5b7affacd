"""Recognizes the files that Git checked out without their filter."""

from typing import Final

_PLACEHOLDERS: Final = {
    b"version https://git-lfs.github.com/spec/v1": "it is a Git LFS pointer: run 'git lfs pull'",
    b"\0GITCRYPT\0": "it is encrypted: run 'git-crypt unlock'",
}
"""The first bytes of a file that was checked out without its filter, and the fix."""


def placeholder_problem(content: bytes) -> str | None:
    """Return the problem and its fix if Git checked a file out without its filter."""
    return next((text for start, text in _PLACEHOLDERS.items() if content.startswith(start)), None)
