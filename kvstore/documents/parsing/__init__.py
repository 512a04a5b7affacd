"""Readers that turn one configuration file of another tool into keys, without any I/O."""
