"""An API gateway that routes requests to service instances. It is a client of the store.

Each worker process (``worker.py``) follows the store, and builds a new routing table on each change
(``discovery``, ``routing``). The last valid version of each route stays in effect (``config``).
Requests never wait for the store, so they continue during its outage. A request is routed,
authenticated, authorized and rate limited (``proxy/handler.py``), and then relayed to an instance.

A request that matches no route is a *call by name*, and only then gets its service's ``by_name``
route. For example, ``/orders/admin`` goes to the service ``orders``. A route's ``allow`` protects
the paths that it forwards to, whichever route a request takes (``routing/access.py``). Before a
route changes, ``reach`` runs this router on sample requests, to find the callers that would get in.

Each gateway publishes its routing revision, its requests in flight and its failing instances
(``registration.py``). A draining instance waits on those records, and so leaves without failing a
request.
"""
