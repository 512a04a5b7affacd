"""A cluster that is created with authentication enabled, and resets of its root password."""

from pathlib import Path

import msgspec
import pytest

from kvstore import types as t
from kvstore.errors import ConfigError, ErrorKind
from kvstore.member.config.server import ServerConfig
from kvstore.member.node.identity import founding_identity
from kvstore.member.node.initial_password import read_password
from kvstore.member.node.root_reset import reset_root_password
from kvstore.member.rpc.context import ANONYMOUS_CALLER
from kvstore.store.auth.passwords import hash_password
from tests.kvstore.member.initial_auth import INITIAL_HASH
from tests.kvstore.member.node.revocations import READ_HERE, outcome
from tests.kvstore.member.rpc.keyring import log_in
from tests.support.cluster import Cluster
from tests.support.scenario import scenario

OTHER_HASH = hash_password("other", bytes(16), 4)


@scenario(1, 2, initial_root_password_hash=INITIAL_HASH)
async def test_restarted_and_added_members_never_serve_anonymous_clients(cluster: Cluster) -> None:
    enabled: list[bool] = []
    cluster.on_node.append(lambda host: enabled.append(host.machine.auth.enabled))
    root = await log_in(cluster[0], "root")
    added = cluster.new_host()
    added.config = msgspec.structs.replace(added.config, initial_root_password_hash="")
    request = t.MemberAddRequest(list(added.config.initial_advertise_peer_urls), isLearner=True)
    await cluster[0].call("member_add", request, root)
    await added.join()
    await cluster.wait_equal()
    for host in cluster.hosts:
        host.crash()
    await cluster.start()
    await cluster.wait_equal()
    assert enabled == [True] * 5
    for host in cluster.hosts:
        rejection = await outcome(host, "range", READ_HERE, ANONYMOUS_CALLER)
        assert rejection == ErrorKind.USER_EMPTY.error()


@scenario(1, initial_root_password_hash=INITIAL_HASH)
async def test_follower_resets_the_root_password_on_all_members(cluster: Cluster) -> None:
    root = await log_in(cluster[0], "root")
    follower, _ = await cluster.followers()
    assert "corrupt" in await reset_root_password(follower.node, "not a hash")
    assert await reset_root_password(follower.node, OTHER_HASH) == ""
    await cluster.wait_equal()
    for host in cluster.hosts:
        assert await outcome(host, "range", READ_HERE, root) == ErrorKind.INVALID_AUTH_TOKEN.error()
        await host.call("authenticate", t.AuthenticateRequest("root", "other"))


def test_members_with_different_hashes_cannot_form_a_cluster() -> None:
    configs = [
        ServerConfig(initial_root_password_hash=each) for each in ("", INITIAL_HASH, OTHER_HASH)
    ]
    assert len({founding_identity(config).cluster_id for config in configs}) == 3


def test_password_instead_of_a_hash_is_rejected() -> None:
    with pytest.raises(ConfigError, match="must be a bcrypt hash"):
        ServerConfig(initial_root_password_hash="secret")


def test_password_file_conflicts_with_a_hash() -> None:
    with pytest.raises(ConfigError, match="remove one"):
        ServerConfig(initial_root_password_hash=INITIAL_HASH, initial_root_password_file="password")


@pytest.mark.parametrize("text", ["{}", "{}\n", "{}\r\n", "{}\nmore"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_password_is_the_first_line_of_the_file(tmp_path: Path, text: str, encoding: str) -> None:
    password = " é" * 24
    (path := tmp_path / "password").write_bytes(text.format(password).encode(encoding))
    assert read_password(str(path)) == password


@pytest.mark.parametrize("data", [b"", b"\n", b"a" * 73, "é".encode() * 37, "é".encode("cp1252")])
def test_unusable_password_file_is_rejected(tmp_path: Path, data: bytes) -> None:
    (path := tmp_path / "password").write_bytes(data)
    with pytest.raises(ValueError, match=r"1 to 72 bytes|save the file as UTF-8"):
        read_password(str(path))
