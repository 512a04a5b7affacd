"""The client certificates that are in use on a port, so that their expiry can be announced."""

import asyncio
import weakref
from collections.abc import Mapping
from typing import Final

from kvstore.shared.http.tls.expiry import is_revoked
from kvstore.util.revocations import Revocations

CERTIFICATES_MAX: Final = 1024
"""Beyond this, the certificates that expire last are not tracked."""
IN_USE_SECONDS: Final = 86_400.0
EXPIRED_SECONDS: Final = 7 * 86_400.0
"""How long to report a certificate that expired in use. Failed handshakes reveal no name."""
_PRUNE_SECONDS: Final = 3600.0


class _Use:
    """The connections with one certificate, and when one was last seen open."""

    def __init__(self) -> None:
        self.transports: weakref.WeakSet[asyncio.BaseTransport] = weakref.WeakSet()
        self.seen_at = 0.0
        self.der = b""
        """The certificate of the latest connection."""


class ClientCertificates:
    """Certificates by their expiry and name. All times are Unix times.

    A certificate is in use while it has a connection, and for a day afterward, unless a newer one
    with the same name connects, or it is revoked.
    """

    def __init__(self) -> None:
        self._uses: dict[tuple[float, str], _Use] = {}
        self._pruned_at = 0.0

    def record(
        self, name: str, expiry: float, transport: asyncio.BaseTransport, now: float
    ) -> None:
        """Note a new connection."""
        if abs(now - self._pruned_at) > _PRUNE_SECONDS:
            self._prune(now)
        use = self._uses.get((expiry, name))
        if use is None:
            use = self._uses[expiry, name] = _Use()
            if len(self._uses) > CERTIFICATES_MAX:
                del self._uses[max(self._uses)]
        use.transports.add(transport)
        use.seen_at = now
        if tls := transport.get_extra_info("ssl_object"):
            use.der = tls.getpeercert(binary_form=True)

    def forget_revoked(self, lists: Mapping[str, Revocations]) -> None:
        """Forget the certificates in these lists, because nobody needs to renew them."""
        self._uses = {key: use for key, use in self._uses.items() if not is_revoked(use.der, lists)}

    def in_use(self, now: float) -> list[tuple[float, str]]:
        """Return the expiry and name of each certificate in use, soonest first."""
        self._prune(now)
        return sorted(self._uses)

    def _prune(self, now: float) -> None:
        self._pruned_at = now
        newer_seen_at: dict[str, float] = {}
        for (expiry, name), use in sorted(self._uses.items(), reverse=True):
            if any(not each.is_closing() for each in use.transports):
                use.seen_at = now
            elif (
                use.seen_at <= newer_seen_at.get(name, 0.0)
                or min(now, expiry) - use.seen_at > IN_USE_SECONDS
                or now - max(expiry, use.seen_at) > EXPIRED_SECONDS
            ):
                del self._uses[expiry, name]
            newer_seen_at[name] = max(use.seen_at, newer_seen_at.get(name, 0.0))
