"""The routing table, which matches requests to routes and services."""
