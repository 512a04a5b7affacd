"""End-to-end tests of the Python client."""
