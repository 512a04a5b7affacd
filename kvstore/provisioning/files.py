"""The files that ``kvstore init`` generates, and safe ways to write them."""

import base64
import contextlib
import os
import secrets
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from kvstore.atomic_file import replace_file
from kvstore.documents.yaml_output import yaml_text
from kvstore.errors import ConfigError
from kvstore.member.config.sources import RELATIVE_PATHS
from kvstore.provisioning.addresses import MemberAddress
from kvstore.shared.runtime.portable import set_mode
from kvstore.tools.authority import CA_FILE, PEER_NAME, SERVER_NAME, Authority
from wal.durability import sync_directory, sync_file
from wal.encryption import KEY_BYTES

ADMIN_FILE: Final = "admin.yaml"
MEMBER_FILE: Final = "kvstore.yaml"
SERVER_FILE: Final = "server.pem"
PEER_FILE: Final = "peer.pem"
KEY_FILE: Final = "encryption.key"
DATA_DIRECTORY: Final = "data"
CLIENTS: Final = "clients"
CLIENT_FILE: Final = "client.pem"
CLIENT_CONFIG_FILE: Final = "client.yaml"
TOKEN_FILE: Final = "token"  # noqa: S105  # a file name
RETENTION_SETTINGS: Final = {"auto-compaction-retention": "24h"}
NEW_CLUSTER_COMPACTION: Final = {**RETENTION_SETTINGS, "auto-compaction-near-quota": True}
LOOPBACK_NAMES: Final = ("localhost", "127.0.0.1", "::1")
"""They let clients connect through a tunnel or a published container port."""
TLS_SETTINGS: Final = {
    "client-transport-security": {"cert-file": SERVER_FILE, "key-file": SERVER_FILE},
    "peer-transport-security": {
        "cert-file": PEER_FILE,
        "key-file": PEER_FILE,
        "trusted-ca-file": CA_FILE,
        "client-cert-auth": True,
        "allowed-cn": PEER_NAME,
    },
}
CLIENT_CERT_SETTINGS: Final = {
    "trusted-ca-file": CA_FILE,
    "client-cert-auth": True,
    "client-cert-optional": True,
}


class MemberOptions(NamedTuple):
    """The options of ``init`` that affect a member's folder.

    Attributes:
        names: Additional names for the server certificate.
        settings: Further settings, which override the defaults of ``init``.
    """

    days: int
    names: Sequence[str]
    encrypt: bool
    client_certs: bool
    settings: Mapping[str, object]


def member_files(
    folder: Path,
    member: MemberAddress,
    authority: Authority,
    options: MemberOptions,
    cluster: Mapping[str, str],
    former_keys: Sequence[bytes] = (),
) -> dict[Path, bytes]:
    """Return the contents of a member's folder.

    ``cluster`` has the ``initial-…`` settings. The ``former_keys`` only decrypt.
    """
    settings = {
        RELATIVE_PATHS: True,
        "name": member.name,
        "data-dir": DATA_DIRECTORY,
        "listen-client-urls": member.listen_url(member.client_port),
        "advertise-client-urls": member.url(member.client_port),
        "listen-peer-urls": member.listen_url(member.peer_port),
        "initial-advertise-peer-urls": member.url(member.peer_port),
        **cluster,
        # Standard output, because journald and container runtimes limit its size.
        "audit-log": "-",
        "audit-log-writes": False,
        **(CLIENT_CERT_SETTINGS if options.client_certs else {}),
        **options.settings,
        **TLS_SETTINGS,
    }
    key: dict[Path, bytes] = {}
    if options.encrypt:
        settings["encryption-key-file"] = KEY_FILE
        keys = (secrets.token_bytes(KEY_BYTES), *former_keys)
        key[folder / KEY_FILE] = b"".join(base64.b64encode(each) + b"\n" for each in keys)
    server_hosts = [member.host, *LOOPBACK_NAMES, *options.names]
    return key | {
        folder / MEMBER_FILE: _yaml(f"kvstore serve --config-file {MEMBER_FILE}", settings),
        folder / CA_FILE: authority.certificate_pem,
        folder / SERVER_FILE: authority.issue(SERVER_NAME, server_hosts, options.days),
        folder / PEER_FILE: authority.issue(PEER_NAME, [member.host], options.days),
    }


def member_folders(directory: Path) -> list[Path]:
    """Return the member folders in a cluster's directory."""
    return sorted(path.parent for path in directory.glob(f"*/{PEER_FILE}"))


def client_folders(directory: Path) -> list[Path]:
    """Return the client folders in a cluster's directory."""
    return sorted(path.parent for path in directory.glob(f"{CLIENTS}/*/{CA_FILE}"))


def has_setting(directory: Path, name: str) -> bool:
    """Return whether a member folder in this directory has a top-level setting."""
    members = directory.glob(f"*/{MEMBER_FILE}")
    return any(f"\n{name}:".encode() in path.read_bytes() for path in members)


def client_file(endpoints: Iterable[str], credentials: Mapping[str, str]) -> bytes:
    """Return a client configuration that trusts the CA file next to it."""
    settings = {"endpoints": list(endpoints), "cacert": CA_FILE, **credentials}
    return _yaml("To use this client configuration, set KVSTORE_CONFIG to its path.", settings)


def _yaml(comment: str, settings: Mapping[str, object]) -> bytes:
    return f"# {comment}\n{yaml_text(dict(settings))}".encode()


@contextlib.contextmanager
def creating(files: Mapping[Path, bytes]) -> Iterator[None]:
    """Create new files and their directories, and remove them if that or the block fails.

    Only the owner can read them, except for CA certificates.

    Raises:
        ConfigError: A file already exists.
    """
    for path in files:
        if os.path.lexists(path):
            raise ConfigError(f"{path} already exists; nothing was changed")
    with contextlib.ExitStack() as undo:
        for path, data in files.items():
            for directory in reversed(path.parents):
                if not directory.is_dir():
                    directory.mkdir(0o700)
                    undo.callback(directory.rmdir)
            mode = 0o644 if path.name == CA_FILE else 0o600
            descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
            undo.callback(path.unlink)
            with os.fdopen(descriptor, "wb") as file:
                file.write(data)
                file.flush()
                sync_file(descriptor)
        for directory in dict.fromkeys(*path.parents[:2] for path in files):
            # A parent may be unreadable, which does not make the files unusable.
            with contextlib.suppress(PermissionError):
                sync_directory(directory)
        yield
        undo.pop_all()


def replace(path: Path, data: bytes) -> None:
    """Write a file atomically, keeping the owner and mode that let a running member read it.

    A new file is private, and belongs to the owner of its directory.
    """
    model = (path if path.exists() else path.parent).stat()

    def copy_permissions(descriptor: int) -> None:
        current = os.fstat(descriptor)
        if (current.st_uid, current.st_gid) != (model.st_uid, model.st_gid):
            os.fchown(descriptor, model.st_uid, model.st_gid)
        if path.exists():
            set_mode(descriptor, model.st_mode & 0o777)

    replace_file(path, data, set_attributes=copy_permissions)
