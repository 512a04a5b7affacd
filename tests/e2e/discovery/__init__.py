"""End-to-end tests of service discovery and DNS."""
