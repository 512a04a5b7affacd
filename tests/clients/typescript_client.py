"""Runs Node.js on the generated TypeScript client."""

import subprocess
from pathlib import Path

SOURCE = Path(__file__).with_name("typescript")
MODULES = SOURCE / "node_modules"
# openapi-typescript needs TypeScript 5 as a library, so `.bin/tsc` could be either version.
COMPILER = MODULES / "typescript-latest/bin/tsc"
OPTIONS = ("--strict", "--target", "esnext", "--module", "nodenext")


def node(directory: Path, *arguments: str | Path) -> str:
    command = ["node", *map(str, arguments)]
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
