"""Changes to a cluster's directory when a member is added or replaced.

DIR/.replaced/NAME/      a replacement of this member has begun
DIR/.replaced/NAME/1/    its former folder; higher numbers are newer
"""

import json
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

import yaml

from kvstore.errors import ConfigError
from kvstore.member.config.server import ServerConfig
from kvstore.member.config.sources import load
from kvstore.member.config.urls import have_common_url
from kvstore.provisioning import files
from kvstore.types import Member
from kvstore.util.text_encoding import decode_text
lazy from kvstore.member.node.storage.key_file import read_keys

REPLACED: Final = ".replaced"
"""No member can have this name, and renewals and rotations skip its contents."""


def config_of(folder: Path) -> ServerConfig | None:
    """Return the settings in a member's folder, or None if there is no such folder."""
    path = folder / files.MEMBER_FILE
    if not path.is_file():
        return None
    return parse_config(path, path.read_bytes())


def parse_config(path: Path, text: bytes) -> ServerConfig:
    """Return the settings that a member's file would have with this text."""
    return load({"config-file": str(path)}, {}, lambda _: text).config


def is_for_joining(folder: Path, peer_url: str, members: Iterable[Member]) -> bool:
    """Return whether a folder has the settings to join these members at this URL."""
    config = config_of(folder)
    if config is None or config.initial_cluster_state != "existing":
        return False
    known_urls = [*urls for urls in config.initial_cluster.values()]
    is_current = all(have_common_url(known_urls, row.peerURLs) for row in members)
    return is_current and have_common_url([peer_url], config.own_peer_urls)


def obsolete_config(folder: Path, members: Iterable[Member]) -> ServerConfig:
    """Return the settings in a folder whose name no member has.

    Raises:
        ConfigError: It is not a member's folder, or its member has yet to start.
    """
    config = config_of(folder)
    unstarted = [*row.peerURLs for row in members if not row.name]
    if config is None or have_common_url(config.own_peer_urls, unstarted):
        raise ConfigError(f"{folder} already exists; nothing was changed")
    return config


def former_keys(directory: Path, peer_url: str) -> list[bytes]:
    """Return the encryption keys of all current and former folders for an address.

    A new folder is copied over the old one, whose keys the machine's archives still need. So does
    the new member, if it has already joined with the old folder.
    """
    keys = []
    for pattern in ("*", f"{REPLACED}/*/*"):
        for path in sorted(directory.glob(f"{pattern}/{files.KEY_FILE}")):
            config = config_of(path.parent)
            if config is not None and have_common_url([peer_url], config.own_peer_urls):
                keys += read_keys(str(path), lambda name: Path(name).read_bytes(), "the key file")
    return list(dict.fromkeys(filter(None, keys)))


def archive_of(folder: Path) -> Path:
    """Return the directory for a member's former folders."""
    return folder.parent / REPLACED / folder.name


def create_archive(folder: Path) -> Path:
    """Create the private directory for a member's former folders, and return it."""
    archive = archive_of(folder)
    for path in (archive.parent, archive):
        path.mkdir(0o700, exist_ok=True)
    return archive


def move_aside(folder: Path) -> Path:
    """Move a member's folder to its archive, and return the new path."""
    archive = create_archive(folder)
    numbers = [int(path.name) for path in archive.iterdir() if path.name.isdecimal()]
    return folder.rename(archive / str(max(numbers, default=0) + 1))


def with_endpoints(path: Path, endpoints: Sequence[str]) -> bytes:
    """Return a client configuration with other endpoints, and the rest of its text unchanged."""
    text = decode_text(path.read_bytes(), str(path))
    settings = yaml.compose(text, yaml.SafeLoader)
    assert settings is not None, "the client has already read its endpoints from this file"
    key, value = next(pair for pair in settings.value if pair[0].value.lower() == "endpoints")
    if isinstance(value, yaml.SequenceNode) and not value.flow_style:
        # A block sequence ends only at the next setting, after any comments.
        value = value.value[-1]
    before, after = text[: key.end_mark.index], text[value.end_mark.index :]
    # A block scalar includes its line break.
    line_break = "" if value.end_mark.column else "\n"
    return f"{before}: {json.dumps(list(endpoints))}{line_break}{after}".encode()
