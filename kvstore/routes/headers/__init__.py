"""The rules for the headers that a gateway forwards, adds and rewrites."""
