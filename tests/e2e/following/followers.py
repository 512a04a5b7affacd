"""Each documented way to follow a value, used as its page describes."""

import shutil
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Final, NamedTuple
from urllib.error import HTTPError
from urllib.request import urlopen

from tests.e2e.agent import Agent
from tests.e2e.cluster import HOST, free_ports
from tests.e2e.commands import Foreground
from tests.e2e.following.curl import (
    DIGEST,
    ETAG,
    INDEX,
    REVISION,
    Curl,
    Position,
    documented_options,
)
from tests.e2e.following.values import (
    ELECTION,
    ERROR,
    KEY,
    NEW,
    OLD,
    ROLLOUT_ID,
    ROLLOUT_PREFIX,
    ROUTE_HEADER,
)
from tests.e2e.forking import ROOT
from tests.e2e.processes import READY_SECONDS, Program, read_url
from tests.support.tools import NODE_MODULES

_KEY: Final = f"/v1/kv/{KEY}?"
_PREFIX: Final = "/v1/kv/config/shop/?prefix&"
_SERVICE: Final = "/v1/services/web?passing&"
_DOCUMENT: Final = "/v1/config?prefix=config/shop/&format=json&"
_LAYERS: Final = "/v1/config?prefix=config/shop/&instance=a&"
_GUIDE: Final = (ROOT / "docs/reference/ways.md").read_text("utf-8").partition("### Follow")[2]


class Follower(NamedTuple):
    """A running follower.

    Attributes:
        name: The way that it follows.
        output: Returns the values that it has received so far, and ``ERROR`` for each failure.
        fails_over: Whether it moves to another member.
        has_timeout: Whether it can notice a member that has stopped responding.
        may_exit: Whether it may end with an error instead of resuming, as after a compaction.
        is_etcd: Whether it uses etcd's watch, which notices a restore only by a revision bump.
        is_ready: Text in its output that shows that it has a position.
    """

    name: str
    output: Callable[[], str]
    fails_over: bool = False
    has_timeout: bool = True
    may_exit: bool = False
    is_etcd: bool = False
    is_ready: str = OLD


def _curl(stack: ExitStack, loop: Callable[[Curl], None]) -> Callable[[], str]:
    curl = Curl()
    stack.enter_context(curl.running(loop))
    return curl.output


def _polls(
    stack: ExitStack, agent: str, polls: Mapping[str, tuple[str, Sequence[Position]]]
) -> Iterator[Follower]:
    for name, (url, positions) in polls.items():
        output = _curl(stack, partial(Curl.poll, url=url, positions=positions))
        yield Follower(f"curl poll: {name}", output, fails_over=url.startswith(agent))


def _curl_followers(stack: ExitStack, member: str, agent: str) -> Iterator[Follower]:
    polls = {
        "key, by revision": (member + _KEY, [REVISION]),
        "key, by ETag": (member + _KEY, [ETAG]),
        "prefix": (member + _PREFIX, [REVISION]),
        "service": (member + _SERVICE, [REVISION]),
        "document, by revision": (member + _DOCUMENT, [REVISION]),
        "document, by ETag": (member + _DOCUMENT, [ETAG]),
        "an instance's layers": (member + _LAYERS, [REVISION]),
        "agent's service": (agent + _SERVICE, [REVISION]),
        "agent's document": (agent + _DOCUMENT, [ETAG]),
        "agent's blocking query": (f"{agent}{_KEY}raw&", [INDEX]),
    }
    yield from _polls(stack, agent, polls)
    for name, url in _streams(member, agent).items():
        output = _curl(stack, partial(Curl.stream, url=url))
        yield Follower(
            f"curl stream: {name}", output, url.startswith(agent), is_ready="HTTP/1.1 200"
        )


def _other_rest_followers(stack: ExitStack, member: str, agent: str) -> Iterator[Follower]:
    lists = {"one instance": "/v1/services/web/1?", "all services": "/v1/services?"}
    polls = {name: (member + path, [REVISION]) for name, path in lists.items()} | {
        "layers, by digest": (member + _LAYERS, [REVISION, DIGEST]),
        "Consul's health": (f"{agent}/v1/health/service/web?passing&", [INDEX]),
        "Consul's catalog": (f"{agent}/v1/catalog/services?", [INDEX]),
    }
    yield from _polls(stack, agent, polls)
    for name, path in lists.items():
        output = _curl(stack, partial(Curl.stream, url=member + path))
        yield Follower(f"curl stream: {name}", output, is_ready="HTTP/1.1 200")
    url = f"{member}/v1/rollouts/{ROLLOUT_PREFIX}?id={ROLLOUT_ID}"
    yield Follower("curl poll: rollout", _curl(stack, partial(Curl.await_rollout, url=url)))


def _etcd_api_followers(stack: ExitStack, directory: Path, member: str) -> Iterator[Follower]:
    limited = documented_options("reference/api.md")
    # Without the time limit, the member itself must end the stream.
    limit = limited.index("--max-time")
    unlimited = limited[:limit] + limited[limit + 2 :]
    for name, options in {"with a time limit": limited, "without one": unlimited}.items():
        has_timeout = options is limited
        watch = _curl(stack, partial(Curl.watch, member=member, options=options))
        yield Follower(f"/v3/watch, {name}", watch, has_timeout=has_timeout, is_etcd=True)
        observe = _curl(stack, partial(Curl.observe, member=member, options=options))
        yield Follower(f"/v3/election/observe, {name}", observe, has_timeout=has_timeout)
    script = str(Path(__file__).with_name("web_socket.mjs"))
    socket = _start(stack, directory, "websocket", "node", script, member, KEY)
    yield Follower("WebSocket", partial(_with_exit, socket), has_timeout=False, may_exit=True)


def _streams(member: str, agent: str) -> dict[str, str]:
    return {
        "key": member + _KEY,
        "prefix": member + _PREFIX,
        "service": member + _SERVICE,
        "document": member + _DOCUMENT,
        "agent-service": agent + _SERVICE,
        "agent-document": agent + _DOCUMENT,
    }


def _start(stack: ExitStack, directory: Path, name: str, *command: str) -> Program:
    program = Program(name, command, directory / f"{name}.log")
    stack.callback(program.discard)
    program.start()
    return program


def _lines_of(program: Program, name: str) -> str:
    lines = program.output().splitlines(keepends=True)
    return "".join(line for line in lines if line.startswith(f"{name} "))


def _node_followers(
    stack: ExitStack, directory: Path, members: Sequence[str], agent: str
) -> Iterator[Follower]:
    (directory / "node_modules").symlink_to(NODE_MODULES)
    script = shutil.copy(Path(__file__).with_name("event_source.mjs"), directory)
    streams = _streams(members[0], agent)
    words = [word for name, url in streams.items() for word in (name, f"{url}watch")]
    plain = _start(stack, directory, "eventsource", "node", str(script), *words)
    for name, url in streams.items():
        is_relayed, output = url.startswith(agent), partial(_lines_of, plain, name)
        yield Follower(f"eventsource: {name}", output, is_relayed, is_relayed, is_ready="open")

    paths = {"prefix": _PREFIX[:-1], "service": _SERVICE[:-1]}
    calls = [
        f'follow({list(members)}, "{path}", (list) => console.log("{name}", JSON.stringify(list)));'
        for name, path in paths.items()
    ]
    source = directory / "guide.mjs"
    source.write_text(_GUIDE.partition("```js\n")[2].partition("```")[0] + "\n".join(calls))
    guide = _start(stack, directory, "guide", "node", str(source))
    for name in paths:
        yield Follower(f"the guide's function: {name}", partial(_lines_of, guide, name), True)


def _served(port: int, path: str = "") -> str:
    try:
        return read_url(f"http://{HOST}:{port}{path}").decode()
    except OSError:
        return ""


def _example_followers(stack: ExitStack, directory: Path, agent: str) -> Iterator[Follower]:
    examples = ROOT / "examples"
    subprocess.run(["go", "build", "-o", "go", examples / "go/main.go"], cwd=directory, check=True)
    commands = {
        "go": [str(directory / "go")],
        "typescript": ["node", f"{examples}/typescript/service.ts"],
    }
    for (name, command), port in zip(commands.items(), free_ports(2), strict=True):
        variables = ("env", f"KVSTORE_ENDPOINTS={agent}", "KVSTORE_TOKEN=")
        _start(stack, directory, name, *variables, *command, name, f"{HOST}:{port}")
        yield Follower(f"example: {name}", partial(_served, port), fails_over=True)


def _content(file: Path) -> str:
    return file.read_text() if file.exists() else ""


_SETTINGS: Final = """
import sys, time, dataclasses, kvstore

@dataclasses.dataclass
class Shop:
    greeting: str

with kvstore.connect(sys.argv[1].split(",")) as db, db.settings(Shop, "config/shop/") as settings:
    while True:
        print(settings.value.greeting, flush=True)
        time.sleep(0.5)
"""


def _with_exit(program: Program) -> str:
    return program.output() + ("" if program.is_running else ERROR)


def _command(
    stack: ExitStack, directory: Path, members: Sequence[str], name: str, *arguments: str
) -> Program:
    log = directory / f"{name}.log"
    program = Foreground([f"--endpoints={','.join(members)}", *arguments], log, cwd=directory)
    stack.callback(program.discard)
    return program


def _program_followers(
    stack: ExitStack, directory: Path, members: Sequence[str]
) -> Iterator[Follower]:
    endpoints = ",".join(members)
    command = partial(_command, stack, directory, members)
    prefix = "--prefix=config/shop/"
    command("run", "run", prefix, "--file=run.json", "--no-restart", "--", "sleep", "900")
    command("render", "render", prefix, "--format=json", "render.json")
    for name in ("run", "render"):
        yield Follower(f"kvstore {name}", partial(_content, directory / f"{name}.json"), True)
    settings = _start(stack, directory, "settings", sys.executable, "-c", _SETTINGS, endpoints)
    yield Follower("Python's settings", settings.output, fails_over=True)

    watch = command("watch", "watch", KEY, "--rev=1")
    yield Follower("kvstore watch", partial(_with_exit, watch), may_exit=True)
    arguments = (f"--endpoints={endpoints}", "watch", KEY, "--rev=1")
    etcdctl = _start(stack, directory, "etcdctl", "etcdctl", *arguments)
    yield Follower("etcdctl watch", partial(_with_exit, etcdctl), may_exit=True, is_etcd=True)


def _rollout_result(program: Program) -> str:
    return NEW if "aborted" in program.output() else _with_exit(program)


def _other_command_followers(
    stack: ExitStack, directory: Path, members: Sequence[str]
) -> Iterator[Follower]:
    command = partial(_command, stack, directory, members)
    prefix = "--prefix=config/shop/"
    # Each program copies the value that it was given into its own file.
    programs: dict[str, tuple[list[str], str]] = {
        "variables": ([], "echo $GREETING > variables.out; exec sleep 900"),
        "dir": (["--dir=conf"], "cp conf/greeting dir.out; exec sleep 900"),
        "signal": (
            ["--file=signal.json", "--signal=HUP"],
            "load() { cp signal.json signal.out; }; trap load HUP; load; while :; do sleep 1; done",
        ),
    }
    for name, (options, script) in programs.items():
        command(name, "run", prefix, f"--instance={name}", *options, "--", "sh", "-c", script)
        yield Follower(f"kvstore run: {name}", partial(_content, directory / f"{name}.out"), True)
    templates = {"key": '{{ key("greeting") }}', "service": '{{ service("web")[0].version }}'}
    for name, template in templates.items():
        (directory / f"{name}.j2").write_text(template)
        command(name, "render", prefix, f"--instance={name}", f"{name}.j2", f"{name}.out")
        output = partial(_content, directory / f"{name}.out")
        yield Follower(f"kvstore render: {name}", output, fails_over=True)

    instances = command("instances", "service", "watch", "web", "--write-out=json")
    yield Follower("kvstore service watch", instances.output, fails_over=True)
    leaders = command("leaders", "elect", "--listen", ELECTION)
    yield Follower("kvstore elect --listen", partial(_with_exit, leaders), may_exit=True)
    rollout = command("rollout", "rollout", "resume", ROLLOUT_PREFIX)
    output = partial(_rollout_result, rollout)
    yield Follower("kvstore rollout resume", output, may_exit=True, is_ready="step 1")


def _python_followers(
    stack: ExitStack, directory: Path, members: Sequence[str]
) -> Iterator[Follower]:
    module = ("-m", "tests.e2e.following.python_client", ",".join(members))
    program = _start(
        stack, directory, "python", "env", f"PYTHONPATH={ROOT}", sys.executable, *module
    )
    for name in ("watch", "async_watch", "mirror"):
        yield Follower(f"Python's {name}", partial(_lines_of, program, name), fails_over=True)
    yield Follower("Python's watch_key", partial(_lines_of, program, "watch_key"), may_exit=True)


def _serve(stack: ExitStack, port: int, word: str) -> None:
    """Run an instance that responds with a word."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(word.encode())

        def log_message(self, *_: object) -> None:
            pass

    server = stack.enter_context(ThreadingHTTPServer((HOST, port), Handler))
    threading.Thread(target=server.serve_forever).start()
    stack.callback(server.shutdown)


def _route_header(port: int) -> str:
    try:
        with urlopen(f"http://{HOST}:{port}/route", timeout=READY_SECONDS) as response:
            return str(response.headers[ROUTE_HEADER])
    except HTTPError as error:
        error.close()
    except OSError:
        pass
    return ""


def _resolved(port: int, ports: Mapping[str, int]) -> str:
    """Return the word whose instance is in the service's SRV records."""
    query = ["dig", f"@{HOST}", "-p", str(port), "+short", "+tries=1", "web.internal", "SRV"]
    fields = subprocess.run(query, capture_output=True, text=True, check=False).stdout.split()
    return " ".join(word for word, each in ports.items() if str(each) in fields)


def _gateway_followers(
    stack: ExitStack, directory: Path, members: Sequence[str], ports: Mapping[str, int]
) -> Iterator[Follower]:
    for word, port in ports.items():
        _serve(stack, port, word)
    proxy, dns = free_ports(2)
    options = ("--workers=1", f"--listen={HOST}:{proxy}", f"--listen-dns={HOST}:{dns}")
    _command(stack, directory, members, "gateway", "gateway", *options)
    yield Follower("gateway: routes", partial(_route_header, proxy), fails_over=True)
    yield Follower("gateway: instances", partial(_served, proxy, "/web/"), fails_over=True)
    yield Follower("gateway: DNS", partial(_resolved, dns, ports), fails_over=True)


def start_agent(stack: ExitStack, directory: Path, members: Sequence[str]) -> str:
    """Start an agent on the first member, and return its URL."""
    agent = Agent(directory, members)
    stack.callback(agent.discard)
    agent.start()
    return f"http://{HOST}:{agent.port}"


def start_common_followers(
    stack: ExitStack, directory: Path, members: Sequence[str], agent: str
) -> list[Follower]:
    """Start the followers of the short form, on the first member."""
    return [
        *_example_followers(stack, directory, agent),
        *_program_followers(stack, directory, members),
        *_node_followers(stack, directory, members, agent),
        *_curl_followers(stack, members[0], agent),
    ]


def start_other_followers(
    stack: ExitStack, directory: Path, members: Sequence[str], agent: str, ports: Mapping[str, int]
) -> list[Follower]:
    """Start the remaining followers, on the first member. They need a rollout in progress."""
    return [
        *_gateway_followers(stack, directory, members, ports),
        *_other_command_followers(stack, directory, members),
        *_python_followers(stack, directory, members),
        *_etcd_api_followers(stack, directory, members[0]),
        *_other_rest_followers(stack, members[0], agent),
    ]
