"""Tests for ``kvstore.tools.processes``."""
