"""Tests for ``kvstore.routes.callers``."""
