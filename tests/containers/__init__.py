"""Tests that build the real image and run the real Compose file, with Docker or with Podman."""
