"""Tests for ``kvstore.routes.parsing``."""
