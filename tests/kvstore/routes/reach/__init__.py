"""Tests of the report about who can reach what."""
