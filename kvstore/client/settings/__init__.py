"""Typed settings that follow layered prefixes and report whether they were applied."""
