"""The sources of a change. Each reads the stored keys and plans a ``Draft``, except a batch."""
