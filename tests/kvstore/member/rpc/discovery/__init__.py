"""Tests of service lookups."""
