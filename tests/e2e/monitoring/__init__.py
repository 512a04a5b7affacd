"""End-to-end tests of metrics, alerts, traces and health checks."""
