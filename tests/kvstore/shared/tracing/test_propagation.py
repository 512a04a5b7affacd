"""Extraction and injection of W3C, B3 and Jaeger trace context."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore.shared.http.trace_headers import HEADER_NAMES
from kvstore.shared.tracing.context import CallerTrace, Context
from kvstore.shared.tracing.propagation import FORMATS, begin, lines, read, write
from kvstore.shared.tracing.sampling import sampler

TRACE = b"4bf92f3577b34da6a3ce929d0e0e4736"
SPAN = b"00f067aa0ba902b7"
DIGITS = b"1" * 32 + b"2" * 16
NEVER = sampler(0)
VALID = b"00-" + TRACE + b"-" + SPAN + b"-01"


def traceparent(value: bytes, *states: bytes) -> list[tuple[bytes, bytes]]:
    return [(b"traceparent", value), *((b"tracestate", state) for state in states)]


@pytest.mark.parametrize(
    ("value", "is_sampled", "is_random"),
    [
        (b"00-%b-%b-00", False, False),
        (b"00-%b-%b-01", True, False),
        (b"00-%b-%b-03", True, True),
        # Reserved flags are not read.
        (b"00-%b-%b-fc", False, False),
        # Later versions may add fields, and only their sampled flag is defined.
        (b"cc-%b-%b-01", True, False),
        (b"01-%b-%b-03-what-the-future-will-be-like", True, False),
        (b"01-%b-%b-02-", False, False),
    ],
)
def test_a_valid_traceparent_is_continued(value, is_sampled, is_random):
    expected = CallerTrace(TRACE, SPAN, is_sampled, is_random)
    assert read(traceparent(value % (TRACE, SPAN))) == expected


@pytest.mark.parametrize(
    "value",
    [
        b"",
        b"00",
        b"ff-" + VALID[3:],
        b"0-" + VALID[3:],
        b"000-" + VALID[3:],
        b".0-" + VALID[3:],
        VALID.upper(),
        VALID + b"-",
        VALID + b"-later",
        VALID + b"\n",
        VALID[:-1],
        VALID[:-2] + b"0x",
        b"cc" + VALID[2:] + b".later",
        b"cc" + VALID[2:] + b"1",
        VALID.replace(TRACE, b"0" * 32),
        VALID.replace(SPAN, b"0" * 16),
        VALID.replace(b"4bf", b"4b."),
        VALID + b"," + VALID,
    ],
)
def test_invalid_traceparent_starts_a_new_trace_without_the_old_state(value):
    context = begin(traceparent(value, b"a=1"), DIGITS, NEVER)
    assert context == Context(b"1" * 32, b"2" * 16, is_sampled=False)


def test_duplicate_traceparent_is_invalid():
    assert read([(b"traceparent", VALID), (b"traceparent", VALID)]) is None


@pytest.mark.parametrize(
    ("states", "expected"),
    [
        ([b"rojo=00f067aa0ba902b7,congo=t61rcWkgMzE"], b"rojo=00f067aa0ba902b7,congo=t61rcWkgMzE"),
        ([b"a=1", b"b=2"], b"a=1,b=2"),
        ([b" a=1 \t,, \t b= 2"], b"a=1,b= 2"),
        ([b"", b" "], b""),
        ([b"foo@=1,foo@bar@baz=2,1a=3"], b"foo@=1,foo@bar@baz=2,1a=3"),
        ([b",".join(b"a%d=1" % n for n in range(32))], b",".join(b"a%d=1" % n for n in range(32))),
        ([b",".join(b"a%d=1" % n for n in range(33))], b""),
        ([b"z" * 256 + b"=" + b"v" * 256], b"z" * 256 + b"=" + b"v" * 256),
        ([b"z" * 257 + b"=1"], b""),
        ([b"a=" + b"v" * 257], b""),
        ([b"a =1"], b""),
        ([b"A=1"], b""),
        ([b"@a=1,b=2"], b""),
        ([b"a=1=2"], b""),
        ([b"a=,b=3"], b""),
        ([b"a", b"b=3"], b""),
        ([b"a=\xc3\xa4"], b""),
        ([b"a=1\r\nx: y"], b""),
    ],
)
def test_tracestate_is_forwarded_whole_or_dropped(states, expected):
    context = begin(traceparent(VALID, *states), DIGITS, NEVER)
    assert (context.trace_id, context.parent_id) == (TRACE, SPAN)
    assert dict(write(context)).get(b"tracestate", b"") == expected


def multi_headers(**values: bytes) -> list[tuple[bytes, bytes]]:
    return [(f"x-b3-{name}".encode(), value) for name, value in values.items()]


@pytest.mark.parametrize(
    ("headers", "expected"),
    [
        ([(b"b3", TRACE + b"-" + SPAN)], CallerTrace(TRACE, SPAN)),
        ([(b"b3", TRACE + b"-" + SPAN + b"-0")], CallerTrace(TRACE, SPAN, False)),
        ([(b"b3", TRACE + b"-" + SPAN + b"-1-" + SPAN)], CallerTrace(TRACE, SPAN, True)),
        (
            [(b"b3", TRACE.upper() + b"-" + SPAN + b"-d")],
            CallerTrace(TRACE, SPAN, True, is_debug=True),
        ),
        ([(b"b3", SPAN + b"-" + SPAN + b"-1")], CallerTrace(b"0" * 16 + SPAN, SPAN, True)),
        ([(b"b3", b"0")], CallerTrace(is_sampled=False)),
        ([(b"b3", b"1")], CallerTrace(is_sampled=True)),
        ([(b"b3", b"d")], CallerTrace(is_sampled=True, is_debug=True)),
        ([(b"b3", b"0" * 32 + b"-" + SPAN + b"-1")], None),
        ([(b"b3", TRACE + b"-" + b"0" * 16 + b"-1")], None),
        ([(b"b3", TRACE + b"-" + SPAN + b"-2")], None),
        ([(b"b3", TRACE)], None),
        (multi_headers(traceid=TRACE, spanid=SPAN), CallerTrace(TRACE, SPAN)),
        (
            multi_headers(traceid=TRACE, spanid=SPAN, sampled=b"true"),
            CallerTrace(TRACE, SPAN, True),
        ),
        (
            multi_headers(traceid=TRACE, spanid=SPAN, flags=b"1"),
            CallerTrace(TRACE, SPAN, True, is_debug=True),
        ),
        (
            multi_headers(traceid=TRACE, spanid=SPAN) + multi_headers(spanid=b"x"),
            CallerTrace(TRACE, SPAN),
        ),
        (multi_headers(sampled=b"0"), CallerTrace(is_sampled=False)),
        (multi_headers(traceid=TRACE, sampled=b"1"), None),
        (multi_headers(sampled=b"maybe"), None),
        # The single header takes precedence.
        (
            [(b"b3", b"0"), *multi_headers(traceid=TRACE, spanid=SPAN)],
            CallerTrace(is_sampled=False),
        ),
    ],
)
def test_b3_single_and_multi_header(headers, expected):
    assert read(headers) == expected


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (TRACE + b":" + SPAN + b":0:1", CallerTrace(TRACE, SPAN, True)),
        (TRACE + b"%3A" + SPAN + b"%3a0%3A0", CallerTrace(TRACE, SPAN, False)),
        (b"1f:F067aa0ba902b7::03", CallerTrace(b"0" * 30 + b"1f", SPAN, True, is_debug=True)),
        (TRACE + b":" + SPAN + b":" + SPAN + b":2", CallerTrace(TRACE, SPAN, True, is_debug=True)),
        (b"0:0:0:1", None),
        (TRACE + b":0:0:1", None),
        (TRACE + b":" + SPAN + b":0", None),
        (TRACE + b":" + SPAN + b":0:111", None),
        (b"1" + TRACE + b":1:0:1", None),
        (b"", None),
    ],
)
def test_jaeger_header(value, expected):
    assert read([(b"uber-trace-id", value)]) == expected


def test_first_valid_format_wins():
    headers = [(b"uber-trace-id", b"7:8:0:1"), (b"b3", SPAN + b"-" + b"9" * 16)]
    for value, span_id in ((VALID, SPAN), (b"00", b"9" * 16)):
        caller = read([*headers, (b"traceparent", value)])
        assert caller is not None
        assert caller.span_id == span_id
    caller = read([headers[0], (b"b3", b"?"), (b"traceparent", b"00")])
    assert caller is not None
    assert caller.span_id == b"8".zfill(16)


@pytest.mark.parametrize(
    ("headers", "share", "follows_caller", "expected"),
    [
        ([], 0, True, False),
        ([], 1, True, True),
        (traceparent(VALID), 0, True, True),
        (traceparent(VALID), 0, False, False),
        (traceparent(VALID[:-1] + b"0"), 1, True, False),
        (traceparent(VALID[:-1] + b"0"), 1, False, True),
        # The caller made no decision.
        ([(b"b3", TRACE + b"-" + SPAN)], 1, True, True),
        ([(b"b3", TRACE + b"-" + SPAN)], 0, True, False),
        # The debug flag forces sampling, and the caller's decision takes precedence.
        ([(b"jaeger-debug-id", b"look")], 0, True, True),
        ([(b"jaeger-debug-id", b"look")], 0, False, True),
        ([(b"jaeger-debug-id", b"look"), *traceparent(VALID[:-1] + b"0")], 1, True, False),
    ],
)
def test_callers_decision_overrides_the_ratio(headers, share, follows_caller, expected):
    context = begin(headers, DIGITS, sampler(share, follows_caller=follows_caller))
    assert context.is_sampled is expected


def test_ratio_is_decided_by_the_low_half_of_the_trace_id():
    for share in (0, 1e-19, 0.01, 0.25, 1 - 2**-53, 1):
        bound = int(share * 2**64)
        for low in {0, max(bound - 1, 0), min(bound, 2**64 - 1), 2**64 - 1}:
            digits = b"f" * 16 + b"%016x" % low + b"2" * 16
            assert begin([], digits, sampler(share)).is_sampled is (low < bound)


@pytest.mark.parametrize("headers", [[], [(b"b3", b"1")], [(b"jaeger-debug-id", b"look")]])
def test_new_trace_sets_only_the_sampled_flag(headers):
    # OpenTelemetry for Go up to 1.40 drops a traceparent that ends with 03.
    assert write(begin(headers, DIGITS, sampler(1)))[0][1].endswith(b"-01")


def test_callers_random_flag_is_preserved():
    # W3C Trace Context level 2: the random-trace-id flag is neither set nor cleared in transit.
    for flags in (b"00", b"01", b"02", b"03"):
        context = begin(traceparent(VALID[:-2] + flags), DIGITS, NEVER)
        assert write(context)[0][1].endswith(b"-" + flags)


def test_backend_gets_the_formats_it_requests():
    context = Context(TRACE, b"2" * 16, True, SPAN, is_random=False, state=b"a=1")
    assert write(context) == (
        (b"traceparent", b"00-" + TRACE + b"-2222222222222222-01"),
        (b"tracestate", b"a=1"),
    )
    assert write(context, ["b3", "b3multi", "jaeger"])[2:] == (
        (b"b3", TRACE + b"-2222222222222222-1"),
        (b"x-b3-traceid", TRACE),
        (b"x-b3-spanid", b"2222222222222222"),
        (b"x-b3-parentspanid", SPAN),
        (b"x-b3-sampled", b"1"),
        (b"uber-trace-id", TRACE + b":2222222222222222:0:1"),
    )


_VALUES = st.sampled_from(
    [
        VALID,
        b"cc" + VALID[2:-1] + b"2-later",
        b"a=1",
        TRACE + b"-" + SPAN + b"-d",
        SPAN + b"-" + SPAN,
        TRACE + b":" + SPAN + b":0:3",
        b"7%3a8::0",
        TRACE,
        SPAN,
        b"0",
        b"1",
        b"",
        b"\0\xff",
    ]
)


@given(st.lists(st.tuples(st.sampled_from(sorted(HEADER_NAMES)), _VALUES), max_size=5))
def test_injected_headers_are_valid_and_consistent_for_any_input(headers):
    context = begin(headers, DIGITS, sampler(0.5))
    sent = write(context, FORMATS)
    assert lines(context, FORMATS) == b"".join(b"%b: %b\r\n" % field for field in sent)
    assert lines(context) == b"".join(b"%b: %b\r\n" % field for field in write(context))
    parent = dict(sent)[b"traceparent"]
    assert re.fullmatch(rb"00-(?!0{32})[0-9a-f]{32}-2{16}-0[0-3]", parent)
    for prefix in (b"traceparent", b"b3", b"x-b3-", b"uber-trace-id"):
        caller = read([pair for pair in sent if pair[0].startswith(prefix)])
        assert caller is not None
        assert (caller.trace_id, caller.span_id) == (context.trace_id, context.span_id)
        assert caller.is_sampled is context.is_sampled
