"""End-to-end tests of rollouts."""
