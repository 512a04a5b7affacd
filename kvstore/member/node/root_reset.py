"""Resets the root password on request from someone who can write to a member's data directory.

``kvstore init reset-password`` stores the new password's hash there. At its next start, the member
replicates the change and deletes the file.
"""

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from kvstore.errors import KvError
from kvstore.member.config.server import BCRYPT_HASH
from kvstore.store.auth.store import ROOT
from kvstore.store.commands import Kind
from kvstore.types import AuthUserChangePasswordRequest

if TYPE_CHECKING:
    from kvstore.member.node.node import Node

log = logging.getLogger("kvstore.server")


def request_path(data_dir: str) -> Path:
    """Return the file that requests a reset. It is archived together with a replaced member."""
    return Path(data_dir, "member", "reset-root-password")


async def apply_request(node: Node, on_reset: Callable[[], None] | None = None) -> None:
    """Apply a pending request once the node is ready, and log the result.

    ``on_reset`` is called once the password has changed.
    """
    path = request_path(node.config.data_dir)
    try:
        hashed = path.read_text("ascii", "replace").strip()
        await node.ready.wait()
        problem = await reset_root_password(node, hashed)
        if not problem and on_reset is not None:
            on_reset()
        path.unlink()
    except FileNotFoundError:
        return
    except OSError as error:
        problem = f"{error.strerror}; make it readable and deletable, and restart"
    if problem:
        log.error("cannot reset the root password from %s: %s", path, problem)
    else:
        log.warning("reset the root password, as requested by %s", path)


async def reset_root_password(node: Node, hashed: str) -> str:
    """Replicate a new hash, retrying until there is a quorum. Return what went wrong, or ""."""
    root = node.view.machine.auth.user(ROOT)
    if not BCRYPT_HASH.fullmatch(hashed):
        return "the file is corrupt; run 'kvstore init reset-password' again"
    if root is None or root.no_password:
        return "there is no root user that logs in with a password"
    body = AuthUserChangePasswordRequest(name=ROOT, hashedPassword=hashed)
    while True:
        result = await node.replication.internal_proposals.propose(Kind.USER_CHANGE_PASSWORD, body)
        if not isinstance(result, KvError):
            return result.response.message if isinstance(result.response, KvError) else ""
        await asyncio.sleep(node.config.election_timeout_ms / 1000)
