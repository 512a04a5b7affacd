"""A local agent that serves configuration documents and Consul's HTTP API."""
