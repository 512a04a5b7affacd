"""Sets root's first password from ``--initial-root-password-file``.

All initial members must start from the same state, so they cannot each hash the password with a
random salt. A fixed salt would not do either: the public cluster ID is derived from the hash, so
anyone could test guesses offline. They start with a hash that matches no password, and replace it.
"""

import asyncio
import logging
import secrets
from pathlib import Path
from typing import TYPE_CHECKING, Final

from kvstore.member.node.identity import PENDING_ROOT
from kvstore.member.node.root_reset import reset_root_password
from kvstore.store.auth.passwords import PASSWORD_BYTES_MAX, SALT_BYTES, hash_password
from kvstore.store.auth.store import ROOT
from kvstore.util.text_encoding import decode_text

if TYPE_CHECKING:
    from kvstore.member.node.node import Node

log = logging.getLogger("kvstore.server")

RETRY_SECONDS: Final = 1.0
FILE_BYTES_MAX: Final = 64 * 1024


def read_password(path: str) -> str:
    """Return the first line of a file.

    Raises:
        OSError: The file is unreadable.
        ValueError: The line is not a valid password.
    """
    with Path(path).open("rb") as file:
        text = decode_text(file.read(FILE_BYTES_MAX), "its content")
    password = text.partition("\n")[0].partition("\r")[0]
    if not 0 < len(password.encode()) <= PASSWORD_BYTES_MAX:
        raise ValueError(f"its first line must have 1 to {PASSWORD_BYTES_MAX} bytes")
    return password


def _is_pending(node: Node) -> bool:
    root = node.view.machine.auth.user(ROOT)
    return root is not None and root.hashed_password == PENDING_ROOT


async def set_initial_password(node: Node) -> None:
    """Set the password if root has none yet, waiting until the file is usable."""
    path, reported = node.config.initial_root_password_file, ""
    if not path:
        return
    # A ready member has caught up, so it cannot undo an earlier change of the password.
    await node.ready.wait()
    while _is_pending(node):
        try:
            password = read_password(path)
        except (OSError, ValueError) as error:
            if str(error) != reported:
                reported = str(error)
                log.error(  # noqa: TRY400 - a traceback would not help
                    "root cannot log in until you fix the password file %s: %s", path, error
                )
            await asyncio.sleep(RETRY_SECONDS)
            continue
        salt, cost = secrets.token_bytes(SALT_BYTES), node.config.bcrypt_cost
        hashed = await asyncio.to_thread(hash_password, password, salt, cost)
        if _is_pending(node) and not await reset_root_password(node, hashed):
            log.info("set the root password from %s", path)
        return
