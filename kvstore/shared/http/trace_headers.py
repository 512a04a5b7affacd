"""The headers that carry trace context, and so differ with every request."""

from typing import Final

HEADER_NAMES: Final = frozenset(
    {
        b"traceparent",
        b"tracestate",
        b"b3",
        b"x-b3-traceid",
        b"x-b3-spanid",
        b"x-b3-parentspanid",
        b"x-b3-sampled",
        b"x-b3-flags",
        b"uber-trace-id",
        b"jaeger-debug-id",
    }
)
"""The propagation headers. Forwarding them unchanged would give a backend the wrong parent."""
