"""Validation of values against prefix policies. It runs before a write is proposed."""
