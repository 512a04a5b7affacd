"""One table of the rules for changes, run through REST, the CLI, Python and the console."""
