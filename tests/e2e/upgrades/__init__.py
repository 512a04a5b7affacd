"""End-to-end tests of upgrades, rollbacks and released formats."""
