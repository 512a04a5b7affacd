"""Routine maintenance of a cluster, while its clients keep running."""
