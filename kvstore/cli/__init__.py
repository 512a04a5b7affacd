"""The ``kvstore`` command line: argument parsing and output."""
