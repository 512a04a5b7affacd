"""Parsing and editing of the gateway's configuration documents."""
