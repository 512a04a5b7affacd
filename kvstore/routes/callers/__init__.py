"""Consumer authentication with API keys, passwords, JWTs and client certificates."""
