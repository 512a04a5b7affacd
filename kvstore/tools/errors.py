"""The errors of the tools. The command line prints their messages, and chooses the exit code."""


class ToolError(Exception):
    """A tool cannot do its job, for a reason other than a failed request."""

    def __init__(self, message: str) -> None:
        super().__init__(message)
        self.message = message


class NoHealthReportError(ToolError):
    """No endpoint reported the members' health."""


class ArgumentError(ToolError):
    """A tool was given an invalid argument."""
