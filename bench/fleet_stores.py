"""The layers, tokens and registrations of a configuration fleet, in each system."""

import base64
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from bench.http_api import HttpApi
from bench.rest_load import V3Cluster, prefix_range
from bench.systems import System
from kvstore.client import Store, Tls, connect

CLIENTS_PER_SERVICE: Final = 30
BASE: Final = "config/base/"
LAYER: Final = {
    f"section{part}": {f"option{number}": f"value {part}-{number}" for number in range(10)}
    for part in range(5)
}


class KvstoreData:
    """Documents, and service tokens."""

    def __init__(self, system: System) -> None:
        self._urls = system.urls
        self._api = _with_authentication(system)
        # A login's token could expire during the run.
        self._api = self._api._replace(token=self._token("admin", "root"))

    def write(self, prefix: str, document: Mapping[str, object]) -> None:
        """Set some values of a layer."""
        self._api.call("PATCH", f"/v1/config?prefix={prefix}", **document)

    def add_service(self, name: str) -> str:
        """Return a token that may read the layers and register a service's instances."""
        _add_role(self._api, name)
        return self._token(name, name)

    def registrations(self) -> set[tuple[str, str]]:
        """Return each registration's key, and the revision that created it."""
        return _registrations(self._api)

    def has_key(self, key: str) -> bool:
        """Return whether a key exists."""
        return "kvs" in self._api.call("POST", "/v3/kv/range", key=_base64(key), keys_only=True)

    def operator(self) -> Store:
        """Return a new client with root's token, which has no connection yet."""
        return connect(self._urls, token=self._api.token, tls=Tls(ca_file=self._api.ca_file))

    def _token(self, name: str, role: str) -> str:
        return str(self._api.call("POST", "/v1/tokens", name=name, roles=[role])["token"])


class EtcdData:
    """Plain keys, and login tokens."""

    def __init__(self, system: System) -> None:
        self._api = _with_authentication(system)

    def write(self, prefix: str, document: Mapping[str, object]) -> None:
        """Set some values of a layer."""
        puts = [
            {"request_put": {"key": _base64(key), "value": value}}
            for key, value in _keys(prefix, document).items()
        ]
        self._api.call("POST", "/v3/kv/txn", success=puts)

    def add_service(self, name: str) -> str:
        """Return a token that may read the layers and register a service's instances."""
        api = self._api
        _add_role(api, name)
        api.call("POST", "/v3/auth/user/add", name=name, password=name)
        api.call("POST", "/v3/auth/user/grant", user=name, role=name)
        return str(api.call("POST", "/v3/auth/authenticate", name=name, password=name)["token"])

    def registrations(self) -> set[tuple[str, str]]:
        """Return each registration's key, and the revision that created it."""
        return _registrations(self._api)


FleetData = KvstoreData | EtcdData


def add_services(data: FleetData, clients: int, base_dir: Path) -> None:
    """Store the layers of a fleet's services, and write their tokens to the file ``tokens``."""
    names = [f"s{number}" for number in range(clients // CLIENTS_PER_SERVICE)]
    data.write(BASE, {"version": 0, "base": LAYER})
    for name in names:
        data.write(f"config/{name}/", LAYER)
    (base_dir / "tokens").write_text("\n".join(map(data.add_service, names)))


def cluster_flags(system: System, base_dir: Path) -> list[str]:
    """Return the flags with which a generator reaches a cluster, after ``add_services``."""
    return [f"-urls={','.join(system.urls)}", f"-ca={system.ca_file}", f"-tokens={base_dir}/tokens"]


def _with_authentication(system: System) -> HttpApi:
    cluster = V3Cluster(system)
    cluster.enable_authentication()
    return cluster.root()


def _add_role(api: HttpApi, name: str) -> None:
    api.call("POST", "/v3/auth/role/add", name=name)
    for kind, prefix in (("READ", "config/"), ("READWRITE", f"services/{name}/")):
        permission = {"permType": kind, **prefix_range(prefix)}
        api.call("POST", "/v3/auth/role/grant", name=name, perm=permission)


def _registrations(api: HttpApi) -> set[tuple[str, str]]:
    listing = api.call("POST", "/v3/kv/range", keys_only=True, **prefix_range("services/"))
    return {(each["key"], each["create_revision"]) for each in listing.get("kvs", [])}


def _keys(prefix: str, document: Mapping[str, object]) -> dict[str, str]:
    """Return a document's leaves by key, in base64."""
    keys: dict[str, str] = {}
    for name, value in document.items():
        if isinstance(value, dict):
            keys |= _keys(f"{prefix}{name}/", value)
        else:
            keys[prefix + name] = _base64(str(value))
    return keys


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
