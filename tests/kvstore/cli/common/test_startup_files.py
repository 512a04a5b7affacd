"""Long-running client commands notice files that their next start would reject."""

import logging
import os
import sys
import threading
from contextlib import ExitStack
from pathlib import Path

import click
import pytest

from kvstore.cli.common.following import create_tracker
from kvstore.cli.common.global_options import ClientCommand, client_command
from kvstore.client import Client
from kvstore.client.lowlevel import ClusterTracker
from tests.e2e.cluster import free_ports
from tests.e2e.processes import Program
from tests.support.certificates import Authority

FAST_CHECKS = """
from kvstore.cli.main import main
from kvstore.shared.runtime import file_checks
file_checks.CHECK_SECONDS, errors_of = 0.2, file_checks.errors_of
file_checks.errors_of = lambda checks: print("checking", flush=True) or errors_of(checks)
main()
"""


@pytest.fixture
def start(caplog: pytest.LogCaptureFixture):
    """Follow the files of these flags, and return a function that checks them once."""
    caplog.set_level(logging.INFO)
    trackers: list[ClusterTracker] = []

    @click.command(cls=ClientCommand)
    @client_command
    def command(client: Client) -> None:
        trackers.append(create_tracker(client))

    def errors() -> tuple[str, ...]:
        trackers[0].settings(after_failure=True)
        return tuple(each.message for each in caplog.records[-1:] if each.levelname == "ERROR")

    def run(*flags: str):
        command.main(["--endpoints=https://127.0.0.1:1", *flags], standalone_mode=False)
        return errors

    return run


@pytest.mark.parametrize("flag", ["cacert", "cert", "key", "token-file", "config"])
def test_damaged_file_is_an_error_until_it_is_restored(start, tmp_path: Path, flag: str) -> None:
    authority = Authority(tmp_path)
    cert, key = authority.pair("client")
    (token := tmp_path / "token").write_text("secret")
    (config := tmp_path / "config").write_text("timeout: 5s")
    paths = {"cacert": authority.file, "cert": cert, "key": key}
    paths |= {"token-file": str(token), "config": str(config)}
    errors = start(*(f"--{name}={path}" for name, path in paths.items()))
    file = Path(paths[flag])
    valid = file.read_bytes()
    file.write_text("two words")
    assert str(file) in errors()[0]
    file.write_bytes(valid)
    assert errors() == ()


def test_check_follows_a_path_in_the_configuration_file(start, tmp_path: Path) -> None:
    (config := tmp_path / "config").write_text("timeout: 5s")
    errors = start(f"--config={config}")
    config.write_text("cacert: old.pem")
    assert "old.pem" in errors()[0]
    config.write_text(f"cacert: {Authority(tmp_path).file}")
    assert errors() == ()


@pytest.mark.skipif(not hasattr(os, "mkfifo"), reason="needs named pipes")
def test_pipe_is_not_read_again(start, tmp_path: Path) -> None:
    os.mkfifo(config := tmp_path / "config")
    (token := tmp_path / "token").write_text("old")
    threading.Thread(target=config.write_text, args=["token-file: token"]).start()
    errors = start(f"--config={config}")
    token.write_text("newer")
    assert errors() == ()


@pytest.mark.long
def test_every_long_running_command_logs_a_damaged_file(tmp_path: Path) -> None:
    store, peer, proxy, agent = free_ports(4)
    kvstore = (sys.executable, "-c", FAST_CHECKS)
    (config := tmp_path / "config").write_text(f"endpoints: 127.0.0.1:{store}")
    (template := tmp_path / "template").write_text("text")
    commands = {
        "gateway": f"gateway run --workers=2 --listen=127.0.0.1:{proxy}",
        "agent": f"agent --listen=127.0.0.1:{agent} --advertise=127.0.0.1 --data-dir={tmp_path}/a",
        "run": "run --prefix=config/ --optional=config/ -- sleep 60",
        "render": f"render --prefix=config/ {template} {tmp_path}/output",
        "register": "service register --name=own --address=127.0.0.1:1",
        "backup": f"backup --to={tmp_path}/backups --every=1h",
    }
    with ExitStack() as stack:

        def launch(name: str, text: str) -> Program:
            program = Program(name, [*kvstore, *text.split()], tmp_path / f"{name}.log")
            stack.callback(program.discard)
            program.start()
            return program

        url = f"http://127.0.0.1:{store}"
        urls = f"--listen-client-urls={url} --advertise-client-urls={url}"
        serve = f"serve --data-dir={tmp_path}/data --listen-peer-urls=http://127.0.0.1:{peer}"
        launch("store", f"{serve} {urls}").wait_output("ready to serve")
        programs = {n: launch(n, f"--config={config} {text}") for n, text in commands.items()}
        for program in programs.values():
            program.wait_output("checking")
        config.unlink()
        template.write_text("{{")
        for program in programs.values():
            program.wait_output("the next start would fail: cannot read the client configuration")
        programs["render"].wait_output(f"the next start would fail: {template}")
        programs["run"].stop()
