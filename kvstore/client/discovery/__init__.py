"""Service registration, draining, health probes and the lookup of instances."""
