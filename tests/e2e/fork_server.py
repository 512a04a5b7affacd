"""A process that loads the modules of one ``kvstore`` command, and forks it on request.

It imports only that command, so that the forks resemble newly started processes. It runs with every
release, and therefore imports nothing from the tests. See ``forking.py``.

It first prints the CPU seconds that loading took, and then reads one JSON request per line. A
response has two lines in either order: the fork's ID, and an empty one once it is an orphan.
"""

import ast
import gc
import json
import os
import sys
import time
from contextlib import suppress
from importlib import import_module
from typing import Any


def load(name: str) -> None:
    """Import a command, and the modules that it imports only when it runs."""
    command = import_module("kvstore.cli.main").cli.get_command(None, name)
    if command is None or command.callback is None:
        return
    with open(str(sys.modules[command.callback.__module__].__file__), "rb") as source:
        tree = ast.parse(source.read())
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom) and str(node.module).startswith("kvstore."):
            import_module(str(node.module))
    if name in ("serve", "gateway", "agent"):
        import_module("uvloop")
    # Earlier releases lack some of these modules.
    with suppress(ImportError):
        if name == "serve":
            # Most tests use these, and each fork would otherwise load its own copy.
            for feature in ("member.server.aiohttp_app", "rollouts.driver", "changes.engine"):
                import_module("kvstore." + feature)
        if name in ("serve", "gateway", "agent"):
            import_module("kvstore.shared.runtime.pinned_modules").pin_server_modules()


def fork_on_request() -> Any:
    """Serve until the input ends. Return only in a fork, with its request."""
    while line := sys.stdin.buffer.readline():
        # Fork twice, so that the command becomes an orphan, which the requester adopts.
        if intermediate := os.fork():
            if os.waitpid(intermediate, 0)[1]:
                os._exit(1)
            os.write(1, b"\n")
        elif os.fork():
            os._exit(0)
        else:
            # The requester may signal the process group as soon as it has the ID.
            os.setsid()
            os.write(1, b"%d\n" % os.getpid())
            return json.loads(line)
    os._exit(0)


def redirect(log_path: str) -> None:
    """Read nothing, and append all output to a log."""
    with open(os.devnull, "rb") as nothing, open(log_path, "ab") as log:
        os.dup2(nothing.fileno(), 0)
        os.dup2(log.fileno(), 1)
        os.dup2(log.fileno(), 2)


def main() -> int:
    """Load the command that the argument names, and run the real entry point in each fork."""
    gc.disable()
    entry_point = import_module("kvstore.cli.__main__")
    load(sys.argv[1])
    gc.freeze()
    gc.enable()
    os.write(1, b"%f\n" % time.process_time())
    request = fork_on_request()
    redirect(request["log_path"])
    os.chdir(request["directory"])
    os.environ.pop("PYTHONPATH")
    os.environ.update(request["variables"])
    sys.argv[1:] = request["arguments"]
    time.sleep(request["delay_seconds"])
    return entry_point.run()


if __name__ == "__main__":
    sys.exit(main())
