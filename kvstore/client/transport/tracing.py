"""Propagation of the caller's OpenTelemetry trace context to the server."""

lazy from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator


def add_trace(headers: dict[str, str]) -> None:
    """Add the current span's context to a request's headers.

    Call this only if OpenTelemetry is already loaded; the client does not depend on it.
    """
    TraceContextTextMapPropagator().inject(headers)
