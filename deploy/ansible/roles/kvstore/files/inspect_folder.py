"""Usage: inspect_folder.py FOLDER.

Prints as JSON which files in a cluster's folder a machine could not use, and the members'
addresses. It changes nothing, and prints no secret. Ansible's own Python runs it, which may be 3.9.
"""

from __future__ import annotations

import json
import os
import re
import ssl
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

FILE_BYTES_MAX = 16 * 1024 * 1024
"""The most that is read of any file."""
DEPTH_MAX = 4
"""The deepest subfolder that is read, because links may form a cycle."""
SETTINGS = ("kvstore.yaml", "client.yaml", "admin.yaml")
IDENTITIES = ("server.pem", "peer.pem", "client.pem")
UNSENT_FOLDERS = ("backups", ".git")
KEY_LINE = re.compile(r"[0-9a-fA-F]{64}|[A-Za-z0-9+/_-]{43}=?|(?i:none)")


def files_in(folder: Path) -> Iterator[Path]:
    """Yield the files below a folder, without its backups."""
    for directory, subdirectories, names in os.walk(folder, followlinks=True):
        if Path(directory) == folder:
            subdirectories[:] = [
                name
                for name in subdirectories
                if name not in UNSENT_FOLDERS or (folder / name / "kvstore.yaml").exists()
            ]
        if len(Path(directory).relative_to(folder).parts) == DEPTH_MAX:
            subdirectories.clear()
        yield from (Path(directory, name) for name in names)


def read_text(path: Path) -> str:
    """Read a file in any of the encodings that kvstore accepts."""
    with path.open("rb") as stream:
        data = stream.read(FILE_BYTES_MAX)
    is_utf16 = data.startswith((b"\xff\xfe", b"\xfe\xff"))
    return data.decode("utf-16" if is_utf16 else "utf-8-sig", "replace")


def read_settings(path: Path) -> dict[str, Any]:
    """Return a YAML file's settings, or none if it has another form."""
    try:
        settings = yaml.safe_load(read_text(path))
    except (OSError, ValueError, yaml.YAMLError):
        return {}
    # SOPS keeps a file's structure, and encrypts its values.
    return settings if isinstance(settings, dict) and "sops" not in settings else {}


def count_entries(path: Path, kind: str) -> int:
    """Count a PEM file's certificates ("x509") or revocation lists ("crl"); 0 if it is corrupt."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        context.load_verify_locations(path)
    except ssl.SSLError:
        return 0
    return context.cert_store_stats()[kind]


def has_matching_key(path: Path) -> bool:
    """Return whether a certificate's file also has its private key, without a passphrase."""
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(path, password=b"")
    except ssl.SSLError:
        return False
    return True


def is_key_file(path: Path) -> bool:
    """Return whether the settings beside a certificate expect the key in the same file."""
    settings = read_settings(path.with_name("kvstore.yaml"))
    sections = [each for each in settings.values() if isinstance(each, dict)]
    names = [each.get("key-file") for each in sections]
    return path.name in (*names, read_settings(path.with_name("client.yaml")).get("key"))


def problem(path: Path) -> str:
    """Return why a machine could not use a file, or "" if it has the form that its name implies."""
    if not (path.is_file() and os.access(path, os.R_OK)):
        return "is not a readable file"
    text = read_text(path)
    if text.startswith("$ANSIBLE_VAULT;"):
        return "is encrypted with ansible-vault"
    if path.name in SETTINGS and not read_settings(path):
        return "is not a YAML file of plaintext settings"
    if path.name in ("ca.pem", *IDENTITIES) and not count_entries(path, "x509"):
        return "is not a complete PEM certificate"
    if path.name in IDENTITIES and is_key_file(path) and not has_matching_key(path):
        return "lacks its certificate's private key in plaintext"
    if path.name == "crl.pem" and not count_entries(path, "crl"):
        return "is not a complete PEM revocation list"
    if path.name == "token" and not re.fullmatch("[!-~]+", text.strip()):
        return "is not a token"
    if path.name == "encryption.key":
        keys = [key for line in text.splitlines() if (key := line.partition("#")[0].strip())]
        if not (keys and all(map(KEY_LINE.fullmatch, keys))):
            return "is not a list of encryption keys"
    return ""


def address(path: Path) -> str:
    """Return HOST:CLIENT_PORT:PEER_PORT from a member's settings, or "" if they lack it."""
    settings = read_settings(path)
    client, peer = (
        re.search(r"://([^,/' ]+):(\d+)", str(settings.get(name)))
        for name in ("advertise-client-urls", "initial-advertise-peer-urls")
    )
    return f"{client[1]}:{client[2]}:{peer[2]}" if client and peer else ""


def main(folder: Path) -> None:
    """Print the report."""
    problems = {str(path.relative_to(folder)): problem(path) for path in files_in(folder)}
    report = {
        "unusable": {name: reason for name, reason in problems.items() if reason},
        "addresses": {path.parent.name: address(path) for path in folder.glob("*/kvstore.yaml")},
    }
    json.dump(report, sys.stdout, sort_keys=True)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
