"""Tests of the logic of ``kvstore upgrade status``."""
