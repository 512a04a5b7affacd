"""Runs ``kvstore``, and kills it before the first step at which no earlier run was killed.

The first argument is the file that records those steps.
"""

import runpy
import signal
import sys
from pathlib import Path
from typing import Any


def main() -> None:
    record = Path(sys.argv.pop(1))
    record.touch()
    earlier_steps = record.read_text().splitlines()

    def on_event(event: str, arguments: tuple[Any, ...]) -> None:
        if event == "os.kill":
            step = event
        elif event in ("os.mkdir", "os.rename") and "/var/lib/kvstore/" in str(arguments[0]):
            step = f"{event} {str(arguments[0]).rstrip('0123456789')}"
        else:
            return
        if step not in earlier_steps:
            record.write_text("\n".join([*earlier_steps, step]))
            signal.raise_signal(signal.SIGKILL)

    sys.addaudithook(on_event)
    runpy.run_module("kvstore.cli", run_name="__main__")


if __name__ == "__main__":
    main()
