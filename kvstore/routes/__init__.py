"""The rules of the gateway: what routes, consumers and services mean. Nothing here serves requests.

Gateways apply these rules to each request. Members and commands use the same rules to check a
change, and to explain how a request would be routed (``explain.py``, ``dry_run.py``).

A request that matches no route is a *call by name*, and only then gets its service's ``by_name``
route. For example, ``/orders/admin`` goes to the service ``orders``. A route's ``allow`` protects
the paths that it forwards to, whichever route a request takes (``table/access.py``). Before a
route changes, ``reach`` runs this router on sample requests, to find the callers that would get in.
"""
