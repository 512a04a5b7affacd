"""End-to-end tests of durability, membership and recovery."""
