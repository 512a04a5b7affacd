"""Computes the changes to keys and hints that make a prefix match a file or a folder."""
