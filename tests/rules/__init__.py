"""Each question has one rule, which every command, route and screen uses."""
