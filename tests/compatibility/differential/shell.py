"""Runs command lines with the importable kvstore, and prints their results as JSON.

Each command is forked, so that modules load only once. This file imports nothing from ``tests``,
because it also runs on the source of earlier releases.
"""

import json
import os
import shlex
import sys
import tempfile

import click

from kvstore.cli.main import cli, main


def run(line: str) -> dict[str, object]:
    """Run a line such as ``txn < FILE``, with standard output in a pipe."""
    command, _, source = line.partition(" < ")
    arguments = shlex.split(command)
    cli.get_command(click.Context(cli), arguments[0])
    reading, writing = os.pipe()
    with tempfile.TemporaryFile("w+") as errors:
        pid = os.fork()
        if not pid:
            os.dup2(os.open(source or os.devnull, os.O_RDONLY), 0)
            os.dup2(writing, 1)
            os.dup2(errors.fileno(), 2)
            code = main(arguments)
            sys.stdout.flush()
            os._exit(code)
        os.close(writing)
        with os.fdopen(reading, errors="backslashreplace") as pipe:
            output = pipe.read()
        code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        errors.seek(0)
        return {"code": code, "output": output, "errors": errors.read()}


if __name__ == "__main__":
    json.dump([run(line) for line in sys.argv[1:]], sys.stdout)
