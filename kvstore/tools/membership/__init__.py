"""Membership changes that take several steps, and can be resumed."""
