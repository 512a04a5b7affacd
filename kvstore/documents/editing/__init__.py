"""A prefix as one editable document: its text, and the keys that a new text or a patch asks for."""
