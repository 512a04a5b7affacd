"""Lists the public surface of the importable kvstore, one ``kind name [signature]`` per line.

To record the part of it that a release's docs show, run this on the release's commit::

    python -m tests.compatibility.surface > tests/compatibility/documented_names.txt
"""

import contextlib
import enum
import functools
import importlib
import inspect
import json
import re
import socket
import subprocess
import sys
import tempfile
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
import yaml

import kvstore
from kvstore.cli.main import cli
from kvstore.types import calls

ROOT = Path(kvstore.__file__).parents[1]
MODULES = (
    *("kvstore", "kvstore.client", "kvstore.client.op", "kvstore.errors", "kvstore.types"),
    *("kvstore.client.lowlevel", "kvstore.client.pydantic_settings"),
    *("kvstore.testing", "kvstore.testing.fixtures"),
)
START_ATTEMPTS = 600


def python_api() -> Iterator[str]:
    for name in MODULES:
        module = importlib.import_module(name)
        for export in module.__all__:
            yield from _describe(f"{name}.{export}", getattr(module, export))
    for name, row in vars(calls).items():
        if any(row is call for call in calls.CALLS):
            yield f"python kvstore.types.calls.{name}"


def _describe(name: str, value: Any) -> Iterator[str]:
    is_ours = getattr(value, "__module__", "").startswith("kvstore")
    is_enum = isinstance(value, enum.EnumMeta)
    yield f"python {name}{_signature(value) if is_ours and not is_enum else ''}"
    if not (is_ours and inspect.isclass(value)):
        return
    bases = [base for base in value.__mro__ if base.__module__.startswith("kvstore")]
    members = {member for base in bases for member in vars(base)}
    for base in bases:
        if inspect.isfunction(constructor := vars(base).get("__init__")):
            with contextlib.suppress(OSError):
                members.update(
                    re.findall(r"self\.(\w+)(?::.*)? = ", inspect.getsource(constructor))
                )
    for member in (member for member in members if not member.startswith("_")):
        yield f"python {name}.{member}{_signature(getattr(value, member, None))}"


def _signature(value: Any) -> str:
    """Format a signature without types. An optional parameter ends in ``=``."""
    try:
        parameters = inspect.signature(value).parameters.values()
    except TypeError, ValueError:
        return ""
    plain = [
        each.replace(annotation=each.empty, default=each.empty if each.default is each.empty else 0)
        for each in parameters
    ]
    return " " + str(inspect.Signature(plain)).replace("=0", "=")


def _flags(command: click.Command) -> set[str]:
    parameters = command.get_params(click.Context(command))
    options = [each for each in parameters if isinstance(each, click.Option) and not each.hidden]
    return {flag for option in options for flag in (*option.opts, *option.secondary_opts)}


@functools.cache
def _global_flags() -> set[str]:
    status = cli.get_command(click.Context(cli), "status")
    get = cli.get_command(click.Context(cli), "get")
    assert status is not None
    assert get is not None
    return _flags(status) & _flags(get)


def commands(command: click.Command = cli, path: str = "kvstore") -> Iterator[str]:
    """List each command and its options. The global options are listed once."""
    yield f"command {path}"
    context = click.Context(command)
    shared = _global_flags()
    yield from (f"flag {'kvstore' if it in shared else path} {it}" for it in _flags(command))
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            subcommand = command.get_command(context, name)
            assert subcommand is not None
            yield from commands(subcommand, f"{path} {name}")


def http_api(document: dict[str, Any]) -> Iterator[str]:
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            if method == "parameters":
                continue
            route = f"{method.upper()} {path}"
            yield f"route {route}"
            for each in (*operations.get("parameters", ()), *operation.get("parameters", ())):
                reference = each.get("$ref", "").rpartition("/")[2]
                parameter = document["components"]["parameters"][reference] if reference else each
                yield f"parameter {route} {parameter['name']}"
    for name, schema in document["components"]["schemas"].items():
        yield from (f"field {name}.{field}" for field in schema.get("properties", ()))


def metrics(text: str) -> Iterator[str]:
    yield from (f"metric {name}" for name in re.findall(r"^# TYPE (\S+)", text, re.MULTILINE))
    for name, labels in re.findall(r"^(\w+)\{(.*)\} ", text, re.MULTILINE):
        yield from (f"label {name} {label}" for label in re.findall(r'(?:^|,)(\w+)="', labels))


def helm_values(values: Any = None, path: str = "") -> Iterator[str]:
    file = ROOT / "deploy" / "helm" / "values.yaml"
    if not path:
        values = yaml.safe_load(file.read_text())
    for name, value in values.items() if isinstance(values, dict) else ():
        yield f"helm {path}{name}"
        yield from helm_values(value, f"{path}{name}.")


def served() -> Iterator[str]:
    """List what a running node and a running gateway serve."""
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(4)]
        client, peer, proxy, monitor = (f"127.0.0.1:{each.getsockname()[1]}" for each in sockets)
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:

        def start(*arguments: str) -> None:
            command = [sys.executable, "-m", "kvstore.cli", *arguments]
            process = subprocess.Popen(command, cwd=ROOT, stderr=subprocess.DEVNULL)
            stack.enter_context(process)
            stack.callback(process.terminate)

        urls = [f"--listen-client-urls=http://{client}", f"--listen-peer-urls=http://{peer}"]
        start("serve", f"--data-dir={directory}/data", *urls)
        _get(f"http://{client}/readyz")
        yield from http_api(json.loads(_get(f"http://{client}/openapi.json")))
        yield from metrics(_get(f"http://{client}/metrics"))
        listen = [f"--listen={proxy}", f"--listen-metrics={monitor}", "--shutdown-delay=0s"]
        start(f"--endpoints={client}", "gateway", "run", "--workers=1", *listen)
        _get(f"http://{monitor}/readyz")
        yield from metrics(_get(f"http://{monitor}/metrics"))


def _get(url: str) -> str:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for _ in range(START_ATTEMPTS):
        with contextlib.suppress(OSError):
            try:
                with opener.open(url, timeout=10) as response:
                    return response.read().decode()
            except urllib.error.HTTPError as error:
                error.close()
        threading.Event().wait(0.1)
    raise TimeoutError(f"no response from {url}")


def surface() -> list[str]:
    return sorted({*python_api(), *commands(), *served(), *helm_values()})


def documented() -> Iterator[str]:
    """Omit the metrics that no page shows, and the messages' helpers."""
    pages = "".join(page.read_text("utf-8") for page in (ROOT / "docs").rglob("*.md"))
    api_page = (ROOT / "docs/reference/python-api.md").read_text("utf-8")
    shown_types = {"calls", *re.findall(r"^ +- (\w+)$", api_page, re.MULTILINE)}
    messages = {each.__name__ for call in calls.CALLS for each in (call.request, call.response)}
    for line in surface():
        kind, name, *_ = line.split()
        if kind in ("metric", "label"):
            if re.sub("_(bucket|count|sum)$", "", name) in pages:
                yield line
        elif not name.startswith("kvstore.types.") or name.split(".")[2] in shown_types:
            yield line
        elif name.removeprefix("kvstore.types.") in messages:
            yield f"python {name}"


if __name__ == "__main__":
    sys.stdout.write("\n".join(documented()) + "\n")
