"""An ordinary week of a small team, in which no safeguard may get in the way."""
