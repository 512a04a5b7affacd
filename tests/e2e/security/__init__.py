"""End-to-end tests of TLS, credentials, encryption and auditing."""
