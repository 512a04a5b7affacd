"""End-to-end tests of processes on other platforms, and in surroundings that fail."""
