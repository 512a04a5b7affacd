"""Extraction and injection of trace context. It is pure: randomness is passed in."""

from collections.abc import Callable, Collection, Iterable, Mapping
from functools import lru_cache
from typing import Final

from kvstore.shared.http.trace_headers import HEADER_NAMES
from kvstore.shared.tracing import b3, jaeger, w3c
from kvstore.shared.tracing.context import CallerTrace, Context
from kvstore.shared.tracing.sampling import Sampler

type Headers = Iterable[tuple[bytes, bytes]]


FORMATS: Final[Mapping[str, Callable[[Context], tuple[tuple[bytes, bytes], ...]]]] = {
    "b3": b3.write_single,
    "b3multi": b3.write_multi,
    "jaeger": jaeger.write,
}
"""The formats that a backend may request besides W3C, named as in ``OTEL_PROPAGATORS``."""


def read(headers: Headers) -> CallerTrace | None:
    """Extract the first valid context from lowercase headers, trying W3C, B3, then Jaeger."""
    values: dict[bytes, bytes] = {}
    for name, value in headers:
        if name in HEADER_NAMES:
            # Repeated headers form one comma-separated list (RFC 9110 §5.3).
            values[name] = values[name] + b"," + value if name in values else value
    if not values:
        return None
    return w3c.read(values) or b3.read(values) or jaeger.read(values)


def begin(headers: Headers, digits: bytes, sampler: Sampler) -> Context:
    """Start a span for a request, in the caller's trace or a new one.

    Args:
        headers: The request's headers, with lowercase names.
        digits: 48 random lowercase hexadecimal digits: 32 for a new trace ID, 16 for the span ID.
        sampler: Makes the sampling decision if the caller did not.
    """
    return continued(read(headers), digits, sampler)


def continued(caller: CallerTrace | None, digits: bytes, sampler: Sampler) -> Context:
    """Start a span from an already extracted context. See ``begin``."""
    if caller is None:
        trace_id = digits[:32]
        return Context(trace_id, digits[32:], trace_id[16:] < sampler.below)
    trace_id = caller.trace_id or digits[:32]
    is_sampled = caller.is_sampled
    if is_sampled is None or not (sampler.follows_caller or caller.is_debug):
        is_sampled = trace_id[16:] < sampler.below
    return Context(
        trace_id,
        digits[32:],
        is_sampled,
        caller.span_id,
        caller.is_random,
        caller.is_debug,
        caller.state,
    )


def write(context: Context, formats: Collection[str] = ()) -> tuple[tuple[bytes, bytes], ...]:
    """Return the W3C headers for a backend, and those of any requested ``FORMATS``."""
    headers = w3c.write(context)
    for name in formats:
        headers += FORMATS[name](context)
    return headers


@lru_cache(maxsize=1000)
def formats_of(text: str) -> tuple[str, ...]:
    """Parse a comma-separated list of formats, ignoring unknown ones."""
    names = [name.strip().lower() for name in text.split(",")]
    return tuple(name for name in names if name in FORMATS)


def lines(context: Context, formats: Collection[str] = ()) -> bytes:
    """Return the headers from ``write`` as HTTP/1 header lines."""
    if formats or context.state:
        return b"".join([b"%b: %b\r\n" % field for field in write(context, formats)])
    return b"traceparent: %b\r\n" % w3c.parent(context)


def passed_through(headers: Headers, formats: Collection[str] = ()) -> bytes:
    """Return the header lines of a proxy that has no span of its own.

    They are the caller's propagation headers, and its context in each format that the backend needs
    and the caller did not send. A context without a sampling decision is not converted, because
    ``traceparent`` cannot leave that open.
    """
    fields = [field for field in headers if field[0] in HEADER_NAMES]
    if not fields:
        return b""
    if len(fields) == 1 and fields[0][0] == b"traceparent" and not formats:
        # The usual case needs no conversion, so it is not parsed.
        return b"%b: %b\r\n" % fields[0]
    caller = read(fields)
    if caller is not None and caller.trace_id and caller.is_sampled is not None:
        context = Context(
            caller.trace_id, caller.span_id, caller.is_sampled, is_debug=caller.is_debug
        )
        for writer in (w3c.write, *(FORMATS[name] for name in formats)):
            converted = dict(writer(context))
            sent = read([field for field in fields if field[0] in converted])
            if sent is None or sent.trace_id != caller.trace_id:
                fields = [field for field in fields if field[0] not in converted]
                fields += converted.items()
    return b"".join([b"%b: %b\r\n" % field for field in fields])
