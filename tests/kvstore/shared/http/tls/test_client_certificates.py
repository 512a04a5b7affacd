"""Which client certificates count as in use."""

import asyncio

from kvstore.shared.http.tls.client_certificates import CERTIFICATES_MAX, ClientCertificates

DAY = 86_400.0


class Connection(asyncio.BaseTransport):
    is_closed = False

    def is_closing(self) -> bool:
        return self.is_closed


def test_certificate_is_in_use_until_a_day_after_its_last_connection() -> None:
    clients, connection = ClientCertificates(), Connection()
    clients.record("api", 400 * DAY, connection, DAY)
    assert clients.in_use(390 * DAY) == [(400 * DAY, "api")]
    connection.is_closed = True
    assert clients.in_use(391 * DAY)
    assert not clients.in_use(391 * DAY + 1)


def test_renewed_certificate_replaces_only_one_without_connections() -> None:
    clients, connection = ClientCertificates(), Connection()
    clients.record("api", 5 * DAY, connection, DAY)
    clients.record("job", 6 * DAY, Connection(), DAY)
    for name in ("api", "job"):
        clients.record(name, 90 * DAY, Connection(), DAY + 1)
    assert clients.in_use(DAY + 2) == [(5 * DAY, "api"), (90 * DAY, "api"), (90 * DAY, "job")]


def test_certificate_that_expired_in_use_is_reported_for_a_week() -> None:
    clients = ClientCertificates()
    clients.record("job", 2 * DAY, Connection(), 1.5 * DAY)
    assert clients.in_use(9 * DAY)
    assert not clients.in_use(9 * DAY + 1)


def test_certificates_that_expire_last_are_dropped_at_the_limit() -> None:
    clients = ClientCertificates()
    for number in reversed(range(CERTIFICATES_MAX + 1)):
        clients.record(str(number), 2 * DAY + number, Connection(), DAY)
    assert [name for _, name in clients.in_use(DAY)] == list(map(str, range(CERTIFICATES_MAX)))
