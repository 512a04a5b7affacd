"""The programs that the commands of the page start."""
