"""Tests of configuration reads."""
