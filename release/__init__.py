"""Builds and checks the distributions. It uses only the standard library, and is not installed."""
