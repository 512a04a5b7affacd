"""Drills: the documented recovery procedures, run on a cluster from ``kvstore init``."""
