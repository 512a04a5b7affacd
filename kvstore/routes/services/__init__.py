"""The services and instances that the store lists, and their health."""
