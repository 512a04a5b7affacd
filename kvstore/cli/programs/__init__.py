"""``kvstore run`` and ``kvstore render``: configuration for programs in any language."""
