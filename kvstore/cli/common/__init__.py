"""Option parsing, connections and output formats shared by all commands."""
