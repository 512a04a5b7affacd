"""The same requests and commands, sent to earlier releases and to the current source."""
