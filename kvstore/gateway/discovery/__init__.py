"""The gateway's local copy of the store, the host names of services, and its DNS server."""
