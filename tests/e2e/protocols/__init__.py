"""End-to-end tests of the members' listeners and wire protocols."""
