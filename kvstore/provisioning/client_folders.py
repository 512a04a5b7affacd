"""The clients' folders in a cluster's directory, which follow changes of the members' addresses."""

import sys
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path

from kvstore.client import config as client_config
from kvstore.provisioning import files
from kvstore.provisioning.member_folders import with_endpoints


def replace_endpoint(directory: Path, old_urls: Collection[str], new_url: str) -> list[Path]:
    """Replace a member in the client configurations that list it, and return their folders."""
    changed = []
    for path in sorted(directory.glob(f"{files.CLIENTS}/*/{files.CLIENT_CONFIG_FILE}")):
        endpoints = _endpoints(path)
        updated = [*without(endpoints, (*old_urls, new_url)), new_url]
        lists_old_member = without(endpoints, old_urls) != endpoints
        if lists_old_member and (without(endpoints, updated) or without(updated, endpoints)):
            files.replace(path, with_endpoints(path, updated))
            changed.append(path.parent)
    return changed


def copies(source: Path, directory: Path, endpoints: Sequence[str]) -> dict[Path, bytes]:
    """Return the contents of another directory's client folders, with new endpoints."""
    contents = {}
    for path in sorted(source.glob(f"{files.CLIENTS}/*/*")):
        target = directory / path.relative_to(source)
        if path.name == files.CLIENT_CONFIG_FILE and _endpoints(path):
            contents[target] = with_endpoints(path, endpoints)
        elif path.is_file():
            contents[target] = path.read_bytes()
    return contents


def without(endpoints: Iterable[str], urls: Iterable[str]) -> list[str]:
    """Return the endpoints that are not among the URLs. Either may omit the scheme."""
    dropped = {url.removeprefix("https://") for url in urls}
    return [url for url in endpoints if url.removeprefix("https://") not in dropped]


def _endpoints(path: Path) -> list[str]:
    """Read a client's endpoints. One invalid file must not stop the repair of a cluster."""
    try:
        return client_config.from_file(path).get("endpoints", "").replace(",", " ").split()
    except ValueError as error:
        print(f"warning: {error}; update its endpoints yourself", file=sys.stderr)
        return []
