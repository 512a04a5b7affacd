"""Tests for ``kvstore.tools.programs``."""
