"""End-to-end tests of the commands that the documentation prints."""
