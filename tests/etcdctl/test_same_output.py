"""Tests that ``kvstore`` and ``etcdctl`` print the same output and parse the same input."""

import re
import shlex
import subprocess
from collections.abc import Iterator

import pytest

from kvstore.cli.main import main
from kvstore.client import Client
from tests.e2e.cluster import Cluster
from tests.etcdctl.tool import ETCDCTL, Tool
from tests.etcdctl.transcript import Transcript
from tests.etcdctl.txn_cases import OPERANDS, VALUES

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.skipif(ETCDCTL is None, reason="etcdctl is not installed"),
]

LEASE = "4d4d"

# Read-only commands, so both tools see the same state, whose output is the same in 3.4 and 3.7.
LINES = """
get a
get a --hex
get a -w fields
get a -w json
get a -w protobuf
get --prefix=true '' -w fields
get --prefix '' --order=DESCEND --sort-by=MODIFY --limit 2
get '' --from-key --print-value-only
get a c --rev=3
get a --consistency=s
get none -w json
put same value -w json
lease timetolive 4d4d --keys
lease timetolive 4d4d --keys -w json
lease timetolive 4d4d -w fields
lease timetolive 1
lease list
lease list -w json
lease list -w fields
member list
member list -w json
alarm list
alarm list -w json
role list
role list -w fields
role get reader
role get reader -w fields
user list
user get ann
user get ann -w json
user get ann --detail
del none
del none -w fields
del none -w json
"""

# These vary over time, or between etcdctl 3.4 and 3.7.
CHANGING = (
    (re.compile(rb'("revision":|"Revision" : )\d+'), rb"\1 n"),
    (re.compile(rb'(remaining\(|"ttl":|"TTL" : )\d+'), rb"\1 n"),
)


@pytest.fixture(scope="module")
def tool(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Tool]:
    """Yield etcdctl, configured for a node with sample data of every kind."""
    system = Cluster(tmp_path_factory.mktemp("node"), size=1, flags=["--bcrypt-cost=4"])
    try:
        system.start()
        tool = Tool(system)
        Transcript(tool).wait_ready()
        with Client(system.urls, 30.0) as client:
            client.lease_grant(1000, int(LEASE, 16))
            client.put(b"a", b"1")
            client.put(b"b", b'\xff\x00"\n\xc3\xa9\xe2\x80\xa8', lease=int(LEASE, 16))
            client.put(b"a", b"two words")
            client.role_add("reader")
            client.user_add("ann", "secret")
            client.user_grant_role("ann", "reader")
        tool.ask("role", "grant-permission", "reader", "read", "a", "--prefix")
        tool.ask("role", "grant-permission", "reader", "write", "x", "y")
        yield tool
    finally:
        system.close()


def test_output_matches_etcdctl(
    tool: Tool, capfdbinary: pytest.CaptureFixture[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("KVSTORE_ENDPOINTS", tool.system.urls[0])
    different = []
    for line in LINES.strip().splitlines():
        arguments = shlex.split(line)
        theirs = subprocess.run(tool.command(*arguments), capture_output=True, check=False).stdout
        main(arguments)
        ours = capfdbinary.readouterr().out
        if comparable(ours) != comparable(theirs):
            different.append(f"{line}\n--- kvstore\n{ours!r}\n--- etcdctl\n{theirs!r}")
    assert not different, "\n".join(different)


def comparable(printed: bytes) -> object:
    for pattern, instead in CHANGING:
        printed = pattern.sub(instead, printed)
    return printed


def test_etcdctl_parses_transaction_lines_as_the_table_specifies(tool: Tool) -> None:
    """Put every value in one transaction and compare it in another."""
    # etcdctl 3.4 keeps only one character of a single-quoted string; 3.5 fixed that.
    values = {typed: value for typed, value in VALUES.items() if not typed.startswith("'")}
    puts = [f"put v/{number:02} {typed}" for number, typed in enumerate(values)]
    assert tool.ask("txn", stdin="\n".join(["", *puts, "", "", ""])).startswith("SUCCESS")
    with Client(tool.system.urls) as client:
        stored = [pair.value for pair in client.get(b"v/", b"v0").kvs]
        assert dict(zip(values, stored, strict=True)) == values
        for number, value in enumerate(OPERANDS.values()):
            client.put(b"o/%d" % number, value)
    compares = [f'value("o/{number}") = {typed}' for number, typed in enumerate(OPERANDS)]
    assert tool.ask("txn", stdin="\n".join([*compares, "", "", "", ""])) == "SUCCESS\n"
