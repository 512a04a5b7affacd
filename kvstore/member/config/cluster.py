"""Validation of ``--initial-cluster`` against this member's other settings."""

from collections.abc import Mapping, Sequence

from kvstore.errors import ConfigError
from kvstore.member.config.urls import canonical_url
from kvstore.resolver import RESOLVER, STALE_SECONDS
from kvstore.shared.http.addresses import host_and_port, is_ip_address


def check_initial_cluster(
    own_name: str, cluster: Mapping[str, Sequence[str]], advertised: Sequence[str]
) -> None:
    """Implement ``ServerConfig.check_initial_cluster``."""
    owner: dict[str, str] = {}
    for name, urls in cluster.items():
        for url in urls:
            other = owner.setdefault(canonical_url(url), name)
            if other != name:
                raise ConfigError(f"--initial-cluster: {url} belongs to both {other} and {name}")
    listed = cluster.get(own_name)
    if listed is None:
        raise ConfigError(
            f"--initial-cluster: does not include this member, --name {own_name!r}; "
            f"it lists {', '.join(sorted(cluster))}"
        )
    if not _urls_match(listed, advertised):
        raise ConfigError(
            f"--initial-cluster: lists {own_name} at {','.join(listed)}, but "
            f"--initial-advertise-peer-urls is {','.join(advertised)}; they must match"
        )


def _urls_match(urls: Sequence[str], others: Sequence[str]) -> bool:
    """Return whether two URL lists match, resolving host names if the other list has IPs."""
    if sorted(map(canonical_url, urls)) == sorted(map(canonical_url, others)):
        return True
    are_addresses = {is_ip_address(host_and_port(url)[0]) for url in (*urls, *others)}
    # Different host names mean different members, so resolve only a mix of names and IPs.
    return len(are_addresses) == 2 and sorted(map(_resolve, urls)) == sorted(map(_resolve, others))


def _resolve(url: str) -> str:
    host, port = host_and_port(url)
    try:
        addresses = RESOLVER.resolve(host, port, STALE_SECONDS)
    except OSError:
        return canonical_url(url)
    return canonical_url(url, addresses[0])
