"""Sample calls for the dispatcher over sockets."""

from tests.e2e.sockets import KIB, post, request

STREAM = post("/v3/lease/keepalive", b'{"ID":"5"}{"ID":"6"}')
PUT = post("/v3/kv/put", b'{"key":"YQ==","value":"Yg=="}')

UNARY = {
    "get": (request("GET", "/v1/kv/a"), 200),
    "put": (request("PUT", "/v1/kv/a", b"v"), 200),
    "large put": (request("PUT", "/v1/kv/a", bytes(1024 * KIB)), 200),
    "chunked": (
        request("PUT", "/v1/kv/a", None, "Transfer-Encoding: chunked") + b"1\r\nv\r\n0\r\n\r\n",
        200,
    ),
    "delete": (request("DELETE", "/v1/kv/a"), 204),
    "query": (request("GET", "/v1/kv/?prefix&limit=1"), 200),
    "long poll": (request("GET", "/v1/kv/a?wait=1ms"), 304),
    "conditional": (request("GET", "/v1/kv/a", None, "If-None-Match: *"), 304),
    "token": (request("GET", "/v1/kv/a", None, "Authorization: Bearer t"), 200),
    "origin": (request("PUT", "/v1/kv/a", b"v", "Origin: http://other"), 200),
    "forged": (
        request("PUT", "/v1/kv/a", b"v", "Origin: http://x", "Authorization: Basic Og=="),
        403,
    ),
    "preflight": (request("OPTIONS", "/v1/kv/a", None, "Origin: http://other"), 200),
    "close": (request("GET", "/v1/kv/a", None, "Connection: close"), 200),
    "HTTP/1.0": (b"GET /v1/kv/a HTTP/1.0\r\nHost: localhost\r\n\r\n", 200),
    "other host": (b"GET /v1/kv/a HTTP/1.1\r\nHost: other\r\n\r\n", 421),
    "unknown": (request("PUT", "/v1/nothing", b"v"), 404),
    "health": (request("GET", "/livez"), 200),
    "v3": (post("/v3/kv/range?a", b'{"key":"YQ=="}', "traceparent: 00-1-2-00"), 200),
    "v3 timeout": (post("/v3/kv/range", b'{"key":"YQ=="}', "Grpc-Timeout: 5S"), 200),
    "v3 bad timeout": (post("/v3/kv/range", b'{"key":"YQ=="}', "Grpc-Timeout: x"), 400),
    "keep-alive": (post("/v3/lease/keepalive", b'{"ID":"7"}'), 200),
}
