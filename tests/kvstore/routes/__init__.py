"""Tests for ``kvstore.routes``."""
