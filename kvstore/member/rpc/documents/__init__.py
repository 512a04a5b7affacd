"""The Documents service, which stores configuration files and explains merged documents."""
