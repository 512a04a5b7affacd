"""Why a file that a user named cannot be read, and what to do about it."""

import errno
import os


def this_user() -> str:
    """Name this process's user by its ID, because a container may have no name for it."""
    return f"user {os.geteuid()}" if hasattr(os, "geteuid") else "this user"


def why_unreadable(error: OSError) -> str:
    """Return the system's reason, followed by the fix if there is a usual one."""
    reason = error.strerror or str(error)
    if error.errno in (errno.EACCES, errno.EPERM):
        return f"{reason}; give {this_user()} read permission on the file and its folders"
    if error.errno in (errno.ENOENT, errno.ENOTDIR):
        return f"{reason}; correct the path, or create or mount the file"
    if error.errno == errno.EISDIR:
        return f"{reason}; name a file, or correct the source of its mount"
    return reason
