"""Who can reach what: the effects of routes, found by running the router on sample requests."""
