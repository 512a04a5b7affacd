"""Tests for ``kvstore.cli.programs``."""
