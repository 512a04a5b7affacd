"""The logic of ``kvstore run``, ``render`` and ``service register``."""
