"""TLS handshakes go through the intake, and their timeout counts only the client's time."""

import asyncio
import contextlib
import ssl
from pathlib import Path

import pytest

from kvstore.shared.http.handshake_reader import HandshakeReader
from kvstore.shared.http.intake import PASS_SECONDS, Intake, Priority
from kvstore.shared.http.tls.transport import HANDSHAKE_SECONDS_MAX, TlsTransport
from tests.support.certificates import Authority
from tests.support.virtual_loop import VirtualLoop, run_virtual

Contexts = tuple[ssl.SSLContext, ssl.SSLContext]


@pytest.fixture
def contexts(tmp_path: Path) -> Contexts:
    authority = Authority(tmp_path)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(*authority.pair("server"))
    return ssl.create_default_context(cafile=authority.file), server


class Connection(asyncio.Transport, asyncio.Protocol):
    """A client, its socket on the server, and the protocol that receives its request.

    Each write of the server uses up a pass.
    """

    def __init__(self, loop: VirtualLoop, intake: Intake, contexts: Contexts) -> None:
        super().__init__()
        self._loop = loop
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._client = contexts[0].wrap_bio(self._incoming, self._outgoing, False, "localhost")
        self.received = b""
        self.has_response = False
        tls = TlsTransport(self, contexts[1], None)
        reader = HandshakeReader(tls, intake, "10.0.0.1")
        self.protocol: asyncio.BaseProtocol = reader
        reader.connection_made(self)
        self.established = loop.create_task(
            tls.establish(lambda _: asyncio.sleep(0), reader.has_input)
        )

    def send(self) -> None:
        """Send the client's next message, and a request after the last one."""
        with contextlib.suppress(ssl.SSLWantReadError):
            self._client.do_handshake()
            self._client.write(b"request")
        assert isinstance(self.protocol, asyncio.Protocol)
        self.protocol.data_received(self._outgoing.read())

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self._loop.now += PASS_SECONDS
        self._incoming.write(data)
        if not self.has_response:
            self.has_response = True
            self._loop.call_soon(self.send)

    def data_received(self, data: bytes) -> None:
        self.received += data

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self.protocol = protocol

    def is_closing(self) -> bool:
        return False

    def abort(self) -> None:
        self._loop.call_soon(self.protocol.connection_lost, None)


def test_handshakes_take_turns_and_do_not_time_out_while_they_wait(contexts, monkeypatch):
    timeout_seconds = 20 * PASS_SECONDS
    monkeypatch.setattr("kvstore.shared.http.tls.transport.HANDSHAKE_SECONDS_MAX", timeout_seconds)

    async def main(loop: VirtualLoop) -> None:
        intake = Intake(loop, loop.time)
        connections = [Connection(loop, intake, contexts) for _ in range(30)]
        for each in connections:
            each.send()
        assert sum(each.has_response for each in connections) == 1
        assert (intake.waiting(Priority.CALL), intake.waiting(Priority.HANDSHAKE)) == (0, 29)
        await asyncio.gather(*(each.established for each in connections))
        assert loop.now > 2 * timeout_seconds
        for each in connections:
            assert each.received == b"request"
            assert isinstance(each.protocol, TlsTransport)

    run_virtual(main, 60)


def test_stall_of_the_server_does_not_time_out_a_handshake(contexts):
    async def main(loop: VirtualLoop) -> None:
        connection = Connection(loop, Intake(loop, loop.time), contexts)
        await asyncio.sleep(0.1)
        loop.now += 2 * HANDSHAKE_SECONDS_MAX
        await asyncio.sleep(0.1)
        connection.send()
        await connection.established
        assert connection.received == b"request"

    run_virtual(main, 60)


def test_silent_client_times_out(contexts):
    async def main(loop: VirtualLoop) -> None:
        began = loop.now
        with pytest.raises(TimeoutError):
            await Connection(loop, Intake(loop, loop.time), contexts).established
        assert loop.now - began == pytest.approx(HANDSHAKE_SECONDS_MAX, abs=0.01)

    run_virtual(main, 60)


def test_waiting_handshake_of_a_departed_client_is_dropped(contexts):
    async def main(loop: VirtualLoop) -> None:
        intake = Intake(loop, loop.time)
        first, departed = (Connection(loop, intake, contexts) for _ in range(2))
        first.send()
        departed.send()
        assert isinstance(departed.protocol, HandshakeReader)
        departed.protocol.eof_received()
        departed.protocol.connection_lost(None)
        await first.established
        with pytest.raises(ConnectionResetError):
            await departed.established
        assert (departed.has_response, intake.dropped_total) == (False, 1)

    run_virtual(main, 60)
