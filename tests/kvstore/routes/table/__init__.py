"""Tests for ``kvstore.routes.table``."""
