"""The short hosts that have named a service, which all gateways remember in the store.

``http://cart/users/7`` is a call to ``cart``, and ``http://gateway/users/7`` one to ``users``. Once
``cart`` has no instance, only its past distinguishes the two. The key has one host per line, oldest
first.

A route without a host must not take the calls to ``cart`` or ``cart.internal`` either. While there
is such a route, the host of every service is remembered, whether or not a client has used it.
"""


def read_short_hosts(value: bytes | None) -> frozenset[bytes]:
    """Parse the value of the key."""
    return frozenset((value or b"").split())
