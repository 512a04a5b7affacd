"""The intake bounds the clients' time per loop iteration, and orders the work that waits."""

import asyncio
from collections import Counter
from collections.abc import Callable
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.shared.http.handshake_window import HANDSHAKE_SECONDS_MAX, HANDSHAKES_MAX
from kvstore.shared.http.intake import (
    CATCH_UP_SECONDS,
    CHECK_EVERY,
    DEPARTED_SECONDS,
    GIVEN_UP_SECONDS,
    HANDSHAKES_WAITING_MAX,
    LATE_RENEWAL_SECONDS,
    OVERLOAD_OPENS_PER_SECOND,
    PASS_SECONDS,
    WAITING_BYTES_MAX,
    Intake,
    Priority,
)
from kvstore.shared.http.open_queue import CROWD_SECONDS, NEWEST_FIRST_SECONDS
from tests.support.virtual_loop import VirtualLoop, run_virtual

READ_SECONDS = 0.001


class Server:
    """An intake whose every read takes a millisecond, and a log of the work that was done."""

    def __init__(self, loop: VirtualLoop) -> None:
        loop.clock_cost_seconds = 0.0
        self.loop = loop
        self.intake = Intake(loop, loop.time)
        self.done: list[bytes] = []

    def work(self, name: bytes) -> None:
        self.loop.now += READ_SECONDS
        self.done.append(name)

    def send(self, data: bytes) -> Client:
        """Receive data on another connection."""
        client = Client(self)
        client.send(data)
        return client

    def open(self, name: bytes, address: str = "10.0.0.2") -> None:
        def open_connection(_: float) -> bool:
            self.done.append(name)
            return True

        self.intake.open(address, open_connection)

    def overload(self, seconds: float, outside_seconds: float = 0.0) -> None:
        """Keep renewals and calls waiting, and spend some of each iteration outside the pass."""
        until = self.loop.now + seconds

        def send() -> None:
            while self.intake.waiting(Priority.RENEWAL) < 1000:
                self.send(b"renewal")
            while self.intake.waiting(Priority.CALL) < 100:
                self.send(b"filler")
            self.loop.now += outside_seconds
            if self.loop.now < until:
                self.loop.call_soon(send)

        send()

    def dial(self, address: str, seconds: float = 2.0) -> None:
        """Connect with a TLS handshake of two messages, and give up after some seconds."""
        until, client = self.loop.now + seconds, Client(self, address)

        def send(data: bytes) -> None:
            if not self.intake.postpones_handshake(client, data):
                client.read(data, 0.0)

        def finish() -> None:
            if not client.received:
                self.loop.call_soon(finish)
            elif self.loop.now < until:
                send(address.encode())

        def open_connection(_: float) -> bool:
            if self.loop.now < until:
                self.loop.call_soon(send, b"hello")
                self.loop.call_soon(finish)
            return self.loop.now < until

        self.intake.open(address, open_connection)

    def use_up_pass(self) -> None:
        while not self.intake.waiting(Priority.CALL):
            self.send(b"filler")
        self.done.clear()


class Client:
    def __init__(self, server: Server, address: str = "10.0.0.1") -> None:
        self.address = address
        self._server = server
        self.is_held = False
        self.received: list[tuple[bytes, float]] = []

    def send(self, data: bytes) -> None:
        if not self._server.intake.postpones(self, data):
            self.read(data, 0.0)

    def is_renewal(self, data: bytes) -> bool:
        return data == b"renewal"

    def read(self, data: bytes, waited_seconds: float) -> None:
        if data == b"bug":
            raise RuntimeError("a mistake made on purpose")
        self.received.append((data, waited_seconds))
        self._server.work(data)

    def hold_input(self, *, is_held: bool) -> None:
        self.is_held = is_held


def with_server(test: Callable[[Server], object]) -> Callable[[], None]:
    return lambda: run_virtual(lambda loop: test(Server(loop)), 600.0)  # type: ignore[arg-type,return-value]


@with_server
async def test_lone_caller_never_waits(server):
    for _ in range(10 * CHECK_EVERY):
        assert server.send(b"call").received == [(b"call", 0.0)]
        await asyncio.sleep(0)


@with_server
async def test_burst_is_spread_over_short_iterations(server):
    for _ in range(1000):
        server.send(b"call")
    assert len(server.done) <= 2 * CHECK_EVERY
    while len(server.done) < 1000:
        began = server.loop.now
        await asyncio.sleep(0)
        assert server.loop.now - began <= PASS_SECONDS + READ_SECONDS
    assert server.intake.delay_seconds(server.loop.now) == 0


@with_server
async def test_renewals_come_first_but_every_kind_advances_in_each_pass(server):
    server.use_up_pass()
    for _ in range(100):
        server.open(b"open")
        server.intake.close(Client(server), partial(server.work, b"close"))
        server.send(b"call")
        server.send(b"renewal")
    for _ in range(5):
        server.done.clear()
        await asyncio.sleep(0)
        kinds = [b"call" if name == b"filler" else name for name in server.done]
        assert list(dict.fromkeys(kinds)) == [b"renewal", b"call", b"close", b"open"]
        assert kinds.count(b"renewal") > kinds.count(b"call") > kinds.count(b"close")


@with_server
async def test_renewals_keep_up_while_other_work_takes_most_of_each_iteration(server):
    server.use_up_pass()
    clients = []
    for _ in range(100):
        clients += [server.send(b"renewal") for _ in range(20)]
        server.loop.now += 5 * PASS_SECONDS
        await asyncio.sleep(0)
    await asyncio.sleep(10)
    assert max(client.received[0][1] for client in clients) < 2 * LATE_RENEWAL_SECONDS


@with_server
async def test_late_renewals_leave_time_for_calls_and_timers(server):
    server.use_up_pass()
    for _ in range(1000):
        server.send(b"renewal")
    server.loop.now += 2 * LATE_RENEWAL_SECONDS
    await asyncio.sleep(0)
    assert b"filler" in server.done
    assert len(server.done) * READ_SECONDS <= CATCH_UP_SECONDS + PASS_SECONDS


@with_server
async def test_renewal_takes_earlier_input_of_its_connection_along(server):
    server.use_up_pass()
    client = server.send(b"ping")
    server.loop.now += 0.05
    client.send(b"renewal")
    await asyncio.sleep(1)
    assert server.done == [b"ping", b"renewal", b"filler"]
    assert [waited for _, waited in client.received] == pytest.approx([0.05, 0.0])


@with_server
async def test_long_queue_alternates_between_its_oldest_and_newest(server):
    server.use_up_pass()
    for name in (b"1", b"2", b"3", b"4"):
        server.send(name)
    server.loop.now += NEWEST_FIRST_SECONDS + 0.001
    await asyncio.sleep(1)
    assert server.done == [b"4", b"filler", b"3", b"1", b"2"]


@with_server
async def test_connection_is_not_read_while_too_much_of_its_input_waits(server):
    server.use_up_pass()
    client = server.send(bytes(WAITING_BYTES_MAX // 2))
    held = [client.is_held]
    client.send(bytes(WAITING_BYTES_MAX // 2))
    held.append(client.is_held)
    await asyncio.sleep(1)
    assert [*held, client.is_held] == [False, True, False]


@with_server
async def test_input_of_departed_client_is_dropped_unless_it_is_fresh_or_a_renewal(server):
    server.use_up_pass()
    clients = [server.send(b"old"), server.send(b"renewal")]
    server.loop.now += DEPARTED_SECONDS + 0.001
    for client in (*clients, server.send(b"fresh")):
        server.intake.on_eof(client)
        server.intake.close(client, lambda: None)
    await asyncio.sleep(1)
    assert server.done == [b"renewal", b"fresh", b"filler"]
    assert server.intake.dropped_total == 1


@with_server
async def test_successor_takes_the_waiting_input(server):
    server.use_up_pass()
    client = server.send(b"one")
    client.send(b"two")
    assert server.intake.take(client) == b"onetwo"
    await asyncio.sleep(1)
    assert client.received == []


@with_server
async def test_failing_connection_does_not_stop_the_others(server):
    server.use_up_pass()
    server.send(b"bug")
    server.send(b"call")
    await asyncio.sleep(1)
    assert server.done == [b"filler", b"call"]


@with_server
async def test_overload_slows_new_connections_only_while_it_lasts(server):
    server.use_up_pass()
    for _ in range(3000):
        server.send(b"call")
    await asyncio.sleep(1)
    for _ in range(5000):
        server.open(b"open")
    await asyncio.sleep(1)
    assert server.done.count(b"open") == pytest.approx(OVERLOAD_OPENS_PER_SECOND, rel=0.15)
    await asyncio.sleep(1.1)
    assert server.done.count(b"open") == 5000


@pytest.mark.parametrize("outside_seconds", [0.0, 0.03])
def test_lasting_overload_leaves_time_for_calls_and_handshakes(outside_seconds):
    async def run(loop):
        server = Server(loop)
        server.overload(7, outside_seconds)
        await asyncio.sleep(2)
        server.done.clear()
        for _ in range(2000):
            server.dial("10.0.0.2", 30)
        await asyncio.sleep(4)
        assert server.done.count(b"10.0.0.2") >= 4 * 60
        assert server.done.count(b"filler") >= 4 * 130
        assert server.intake.waiting(Priority.HANDSHAKE) <= 4 * HANDSHAKES_WAITING_MAX
        await asyncio.sleep(10)
        assert server.done.count(b"10.0.0.2") == 2000

    run_virtual(run, 600.0)


@with_server
async def test_operator_connects_while_a_fleet_abandons_its_dials(server):
    def redial(address):
        if server.loop.now < until:
            server.dial(address)
            server.loop.call_later(2.0, redial, address)

    def sweep():
        waiting = server.intake._unopened
        server.intake.forget_unopened(
            {it.open for it in waiting if it.arrived < server.loop.now - 2}
        )

    until = server.loop.now + 12
    server.overload(12)
    for number in range(2000):
        server.loop.call_later(number / 1000, redial, f"10.1.{number // 250}.{number % 250}")
    for number in range(48):
        server.loop.call_later(number / 4, sweep)
    await asyncio.sleep(8)
    for _ in range(10):
        server.dial("10.9.9.9")
        await asyncio.sleep(0.2)
    await asyncio.sleep(1.5)
    assert server.done.count(b"10.9.9.9") == 10
    await asyncio.sleep(10)
    assert server.intake.delay_seconds(server.loop.now) == 0


@with_server
async def test_hosts_whose_renewals_wait_long_are_the_crowd_for_a_while(server):
    server.use_up_pass()
    Client(server, "10.0.0.2").send(b"renewal")
    Client(server, "10.0.0.3").send(b"call")
    server.loop.now += GIVEN_UP_SECONDS + 0.001
    Client(server, "10.0.0.4").send(b"renewal")
    await asyncio.sleep(1)
    assert [server.intake.is_in_crowd(f"10.0.0.{n}") for n in (2, 3, 4)] == [True, False, False]
    await asyncio.sleep(CROWD_SECONDS)
    assert not server.intake.is_in_crowd("10.0.0.2")


@with_server
async def test_silent_hosts_do_not_hold_back_the_others(server):
    for number in range(2 * HANDSHAKES_MAX):
        server.intake.on_handshake(Client(server, f"10.0.1.{number}"), lambda: False)
    for _ in range(1000):
        server.open(b"open")
    await asyncio.sleep(0.1)
    assert server.done.count(b"open") == 1000


@with_server
async def test_silent_host_holds_back_only_its_own_connections(server):
    silent = [Client(server) for _ in range(HANDSHAKES_MAX)]
    for client in silent:
        server.intake.on_handshake(client, lambda: False)
    for _ in range(1000):
        server.open(b"silent", silent[0].address)
    server.open(b"other")
    await asyncio.sleep(0.5)
    assert server.done == [b"other"]
    assert server.intake.waiting(Priority.OPEN) == 1000
    assert server.intake.delay_seconds(server.loop.now) == pytest.approx(0.5, abs=0.01)
    server.intake.close(silent[0], lambda: None)
    await asyncio.sleep(0.1)
    assert b"silent" in server.done
    await asyncio.sleep(10)
    assert server.done.count(b"silent") == 1000
    assert server.intake.delay_seconds(server.loop.now) == 0


@with_server
async def test_addresses_are_counted_until_their_work_is_served(server):
    for _ in range(HANDSHAKES_MAX):
        server.intake.on_handshake(Client(server, "10.0.0.3"), lambda: False)
    for address in ("10.0.0.3", "10.0.0.3", "10.0.0.2"):
        server.open(b"open", address)
    await asyncio.sleep(0.5)
    server.use_up_pass()
    assert server.intake.addresses == {"10.0.0.1": 1, "10.0.0.2": 1, "10.0.0.3": 2}
    server.intake.forget_served()
    assert server.intake.addresses == {"10.0.0.1": 1, "10.0.0.3": 2}
    await asyncio.sleep(2 * HANDSHAKE_SECONDS_MAX)
    server.intake.forget_served()
    assert not server.intake.addresses


@pytest.mark.long
@given(st.lists(st.tuples(st.sampled_from("abc"), st.integers(0, 150), st.integers(0, 3))))
def test_every_connection_is_opened_although_no_handshake_ends(bursts):
    async def run(loop):
        server = Server(loop)

        def open_connection(address, _):
            server.intake.on_handshake(Client(server, address), lambda: False)
            server.done.append(address)
            return True

        for address, count, pause_seconds in bursts:
            for _ in range(count):
                server.intake.open(address, partial(open_connection, address))
            await asyncio.sleep(pause_seconds)
        await asyncio.sleep(3 * HANDSHAKE_SECONDS_MAX * len(bursts))
        assert Counter(server.done) == Counter("".join(name * count for name, count, _ in bursts))
        assert server.intake.waiting(Priority.OPEN) == 0

    run_virtual(run, 6000.0)


@given(st.lists(st.tuples(st.integers(0, 60), st.sampled_from([b"renewal", b"a", b"b", None]))))
def test_every_connection_gets_all_its_input_in_order(steps):
    async def run(loop):
        server = Server(loop)
        server.use_up_pass()
        clients = [Client(server) for _ in range(61)]
        for number, data in steps:
            if data is None:
                loop.now += number / 30
                await asyncio.sleep(0)
            else:
                clients[number].send(data)
        await asyncio.sleep(5)
        for number, client in enumerate(clients):
            sent = [data for each, data in steps if each == number and data is not None]
            assert [data for data, _ in client.received] == sent

    run_virtual(run, 600.0)
