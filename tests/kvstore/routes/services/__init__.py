"""Tests for ``kvstore.routes.services``."""
