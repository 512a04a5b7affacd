"""End-to-end tests of the ways to deploy a cluster."""
