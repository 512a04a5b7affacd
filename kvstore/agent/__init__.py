"""A local agent that serves Consul's HTTP API on top of the Python client."""
