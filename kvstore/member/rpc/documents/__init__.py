"""The Documents service, which stores a configuration file or a patch as the keys of a prefix."""
