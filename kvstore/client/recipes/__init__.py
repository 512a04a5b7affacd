"""Coordination recipes: locks, elections, barriers, queues and mirrors."""
