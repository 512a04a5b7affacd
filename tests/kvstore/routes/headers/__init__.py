"""Tests for ``kvstore.routes.headers``."""
