"""TLS contexts, certificates and handshakes, shared by the server and the gateway."""
