"""The CA certificate for browsers, which is valid only for the cluster's own names.

It has the subject and key of ``ca.pem``, so it verifies the same server certificates. Members and
clients keep ``ca.pem``, which stays valid when a member is added.
"""

from collections.abc import Iterable
from ipaddress import ip_network
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from kvstore.provisioning import files
from kvstore.shared.http.addresses import is_ip_address
from kvstore.tools.authority import CA_FILE, Authority, certificates_in

FILE: Final = "browser-ca.pem"


def publish(directory: Path, other_folders: Iterable[Path] = (), *, is_new: bool = False) -> None:
    """Write the file, unless it already has the current CAs and the members' current names.

    This prints what it wrote, except for a new cluster, whose instructions name the file.
    """
    path, authorities = directory / FILE, Authority.all_in(directory)
    hosts = set(files.LOOPBACK_NAMES)
    for folder in (*files.member_folders(directory), *other_folders):
        if authorities[0].has_issued(folder / files.SERVER_FILE):
            hosts.update(authorities[0].hosts_of(folder / files.SERVER_FILE))
    constraints = _constraints(sorted(hosts))
    old, new = certificates_in(path), [each.limited_to(constraints) for each in authorities]
    if _contents(old) == _contents(new):
        return
    files.replace(path, b"".join(each.public_bytes(Encoding.PEM) for each in new))
    if old:
        print(f"Updated {path}. Replace it in the browsers that have it.")
    elif not is_new:
        print(f"Wrote {path}. Use it in browsers instead of {CA_FILE}, which covers any site.")


def _constraints(hosts: list[str]) -> x509.NameConstraints:
    """Permit exactly these hosts.

    A DNS name also permits its subdomains (RFC 5280 §4.2.1.10), so that a member called "dev"
    would cover a top-level domain. With a leading dot, it stands for only the subdomains.
    """
    addresses = [x509.IPAddress(ip_network(host)) for host in hosts if is_ip_address(host)]
    names = [host.removeprefix("*") for host in hosts if not is_ip_address(host)]
    excluded = [
        x509.DNSName(f".{name}")
        for name in names
        if not name.startswith(".")
        and not any(_is_below(other, name) or _is_wildcard_for(other, name) for other in names)
    ]
    return x509.NameConstraints([*map(x509.DNSName, names), *addresses], excluded or None)


def _is_below(name: str, parent: str) -> bool:
    return name.endswith(f".{parent}")


def _is_wildcard_for(wildcard: str, name: str) -> bool:
    """Return whether a wildcard covers a name, which an exclusion must then not overlap."""
    return wildcard.startswith(".") and name.endswith(wildcard)


def _contents(certificates: list[x509.Certificate]) -> dict[x509.Name, list[object]]:
    return {each.subject: list(each.extensions) for each in certificates}
