"""Tests for ``kvstore.client.settings``."""
