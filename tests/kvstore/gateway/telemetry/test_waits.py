"""Tests for counting the requests that get no response."""

import asyncio
from unittest import mock

import pytest

from kvstore import types as t
from kvstore.gateway.telemetry.instance_errors import IDLE_SECONDS
from kvstore.gateway.telemetry.instance_traffic import InstanceTraffic
from kvstore.gateway.telemetry.request_record import FailedAttempt
from kvstore.gateway.telemetry.waits import Waits
from kvstore.shared.http.request_head import RequestHead
from tests.kvstore.gateway.outcomes import outcome
from tests.kvstore.gateway.support import FakeInstance, Reader, Writer, gateway


def failures(errors: mock.Mock) -> list[int]:
    return [each.args[2] for each in errors.count.call_args_list]


def send(waits: Waits, seconds: float, status: int) -> None:
    for waited in (seconds / 2, seconds):
        waits.on_waiting("request", "web", "web-1", waited)
    waits.on_ended("request", outcome(status=status))


@pytest.mark.parametrize(
    ("seconds", "status", "expected"),
    [
        pytest.param(0.1, 0, [], id="client leaves immediately"),
        pytest.param(3, 0, [1], id="client gives up"),
        pytest.param(3, 200, [0], id="slow"),
        pytest.param(30, 504, [1], id="hangs until the timeout"),
        pytest.param(0.1, 500, [1], id="error"),
    ],
)
def test_request_counts_at_most_once(seconds: float, status: int, expected: list[int]) -> None:
    send(Waits(errors := mock.Mock(), InstanceTraffic()), seconds, status)
    assert failures(errors) == expected


@pytest.mark.parametrize("error", ["backend_lost", "timeout"])
def test_broken_response_causes_no_write_outside_rollouts(error: str) -> None:
    Waits(errors := mock.Mock(), InstanceTraffic()).on_ended("request", outcome(error=error))
    assert failures(errors) == [0]


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"status": 302, "instance_seconds": 0.03}, t.Traffic(1, latencies=[0, 1])),
        ({"status": 401}, t.Traffic(1, rejections=1)),
        ({"grpc_status": "UNAUTHENTICATED"}, t.Traffic(1, rejections=1)),
        ({"error": "backend_lost"}, t.Traffic(1, failures=1)),
        ({"error": "timeout"}, t.Traffic(1, failures=1)),
        ({"error": "client_lost", "instance_seconds": 0.03}, t.Traffic(1, latencies=[0, 1])),
        ({"error": "client_lost", "is_stream": True}, t.Traffic(1)),
        ({"error": "client_lost", "grpc_status": "CANCELLED"}, t.Traffic(1)),
        ({"error": "client_lost", "is_stream": True, "sent_bytes": 0}, None),
        ({"error": "client_lost", "grpc_status": "CANCELLED", "sent_bytes": 0}, None),
        ({"status": 101, "error": "backend_lost"}, t.Traffic(1)),
        ({"error": "left", "grpc_status": "UNAVAILABLE"}, None),
        (
            {"instance": "web-2", "retries": (FailedAttempt(0, "web-1", "connection_refused"),)},
            t.Traffic(1, failures=1),
        ),
    ],
    ids=str,
)
def test_outcome_is_classified(fields: dict[str, object], expected: t.Traffic | None) -> None:
    Waits(mock.Mock(), traffic := InstanceTraffic()).on_ended("request", outcome(**fields))
    traffic.update([t.RolloutService("web")], 0)
    assert traffic.published.get("services/web/web-1", [None])[0] == expected


@pytest.mark.parametrize(
    ("timeout", "status", "seconds", "has_failed", "errors_counted"),
    [
        pytest.param(b"2S", 200, 1.98, True, [0], id="stalls after its headers"),
        pytest.param(b"200m", 0, 0.2, True, [], id="short deadline"),
        pytest.param(b"2S", 0, 2, True, [1], id="no response"),
        pytest.param(b"9S", 0, 9, True, [1], id="already counted as hanging"),
        pytest.param(b"1H", 200, 600, False, [0], id="canceled before its deadline"),
    ],
)
def test_expired_grpc_deadline_is_one_failure(
    timeout: bytes, status: int, seconds: float, has_failed: bool, errors_counted: list[int]
) -> None:
    waits = Waits(errors := mock.Mock(), traffic := InstanceTraffic())
    head = RequestHead(b"POST", b"/a.B/Call", ((b"grpc-timeout", timeout),))
    canceled = {"error": "client_lost", "grpc_status": "CANCELLED"}
    if not status:
        waits.on_waiting("request", "web", "web-1", seconds)
    waits.on_ended("request", outcome(head=head, status=status, seconds=seconds, **canceled))
    traffic.update([t.RolloutService("web")], 0)
    assert traffic.published["services/web/web-1"][0] == t.Traffic(1, failures=has_failed)
    assert failures(errors) == errors_counted


def test_wait_is_no_failure_while_the_service_is_usually_as_slow() -> None:
    waits = Waits(errors := mock.Mock(), InstanceTraffic())
    for number, seconds in enumerate((30, 29, 28, 1, 1, 20)):
        waits.on_tick(number * 0.6 * IDLE_SECONDS)
        send(waits, seconds, 200)
    assert failures(errors) == [1, 0, 0, 0, 0, 1]


async def test_hanging_request_is_counted_before_it_ends() -> None:
    received = asyncio.Event()

    async def hang(_: bytes, reader: Reader, __: Writer) -> None:
        received.set()
        await reader.read()

    async with gateway(await FakeInstance(hang).start()) as front:
        _, writer = await front.open()
        writer.write(b"GET /web/ HTTP/1.1\r\nHost: x\r\n\r\n")
        await received.wait()
        dispatcher, later = front.dispatcher, front.dispatcher.now() + 6
        dispatcher.now = lambda: later
        with mock.patch.object(dispatcher.errors, "count") as count:
            dispatcher._timer.cancel()
            dispatcher._tick()
        count.assert_called_once_with("web", "0", 1)
        writer.close()
