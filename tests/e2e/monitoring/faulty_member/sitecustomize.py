"""A startup hook that changes a member's version and injects bugs.

Python imports ``sitecustomize`` before anything else. The member stores a wrong value for the key
``differs``, fails to read the key ``fails``, and leaks file descriptors.
"""

import os
import resource

from kvstore import version
from kvstore.store.mvcc.store import Store
from kvstore.types import KeyValue, RangeRequest, RangeResponse

version.KVSTORE_VERSION = "99.0.0"  # type: ignore[misc]

FILES = 400
resource.setrlimit(resource.RLIMIT_NOFILE, (FILES, FILES))
_leaked_files = [os.open(os.devnull, os.O_RDONLY) for _ in range(FILES * 9 // 10)]

_put, _range_now = Store.put, Store.range_now


def _put_wrong_value(store: Store, key: bytes, value: bytes, lease: int) -> KeyValue | None:
    return _put(store, key, b"another" if key == b"differs" else value, lease)


def _fail(store: Store, request: RangeRequest) -> RangeResponse | None:
    if request.key == b"fails":
        raise RuntimeError("a mistake made on purpose")
    return _range_now(store, request)


Store.put = _put_wrong_value  # type: ignore[method-assign,assignment]
Store.range_now = _fail  # type: ignore[method-assign,assignment]
