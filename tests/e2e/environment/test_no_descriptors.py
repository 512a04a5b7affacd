"""A member without file descriptors survives the first use of what Python loads on demand."""

import resource
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest

from kvstore.client import Client
from kvstore.errors import KvError
from kvstore.types import RoleMapping, TrustedIssuer
from tests.e2e.cluster import Cluster
from tests.e2e.processes import READY_SECONDS, SEGMENT_BYTES, Member, wait_for
from tests.kvstore.member.rpc.credentials.support import ISS, key_set
from tests.kvstore.routes.callers.support import token

pytestmark = [pytest.mark.long, pytest.mark.skipif(sys.platform != "linux", reason="uses prlimit")]


def unforked(directory: Path, size: int) -> closing[Cluster]:
    """Return members with a command prefix. A fork would inherit another process's modules."""
    flags = [f"--wal-segment-bytes={SEGMENT_BYTES}"]
    return closing(Cluster(directory, size=size, flags=flags, trace=lambda _: ["nice", "-n0"]))


@contextmanager
def no_descriptors(member: Member) -> Iterator[None]:
    limits = resource.prlimit(member.pid, resource.RLIMIT_NOFILE)
    resource.prlimit(member.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
    yield
    assert member.is_running, member.log()
    resource.prlimit(member.pid, resource.RLIMIT_NOFILE, limits)


def test_member_survives_the_first_expiry_of_a_registration(tmp_path: Path) -> None:
    with unforked(tmp_path, 1) as cluster:
        cluster.start()
        (member,) = cluster.members
        with member.client() as client:
            lease = client.lease_grant(3).ID
            client.put(b"services/a/b", b'{"address": "127.0.0.1:1"}', lease=lease)
            with no_descriptors(member):
                wait_for("it expires", lambda: not client.get(b"services/a/b").kvs, READY_SECONDS)


def test_member_accepts_the_tokens_of_an_issuer_that_it_could_not_load_at_first(
    tmp_path: Path,
) -> None:
    with unforked(tmp_path, 3) as cluster:
        cluster.start()
        leader = cluster.leader()
        starved = next(each for each in cluster.members if each is not leader)
        with leader.client() as client:
            client.user_add("root", "sesame-of-root")
            client.role_add("root")
            client.user_grant_role("root", "root")
            mappings = [RoleMapping("ada", [], ["root"])]
            with no_descriptors(starved):
                client.issuer_set(
                    TrustedIssuer("ci", ISS, ["shop"], keys=key_set(0), mappings=mappings)
                )
                # This takes up to a second, in which the member tries to read the keys.
                starved.wait_output("cannot check the data directory")
            client.auth_enable()
        ada = token("ES256", 0, exp=2**32).decode()
        with Client([starved.client_url], READY_SECONDS, token=ada) as client:

            def is_accepted() -> bool:
                # The member may still treat its disk as full.
                with suppress(KvError):
                    return bool(client.put(b"k", b"v"))
                return False

            wait_for("the token is accepted", is_accepted, READY_SECONDS)
        assert "its tokens are rejected" not in starved.output()
