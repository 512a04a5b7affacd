"""Tests for ``kvstore.provisioning``, through ``kvstore init``."""
