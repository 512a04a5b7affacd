"""Tests for ``kvstore.member.backup``."""
