"""Who can reach what: the effects of routes, found by running the router on sample requests.

Nothing here does I/O, so members and commands can both use it.
"""
