"""An API gateway that routes requests to service instances. It is a client of the store.

Each worker process (``worker.py``) follows the store, and builds a new routing table on each change
(``discovery``). The last valid version of each route stays in effect (``active_documents.py``).
Requests never wait for the store, so they continue during its outage. A request is routed,
authenticated, authorized and rate limited (``proxy/handler.py``), and then relayed to an instance.
The rules for all of that are in ``kvstore.routes``.

Each gateway publishes its routing revision, its requests in flight and its failing instances
(``registration.py``). A draining instance waits on those records, and so leaves without failing a
request.
"""
