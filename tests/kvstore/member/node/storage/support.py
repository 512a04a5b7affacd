"""Helpers that fill and list a member's log segments and snapshots."""

from tests.support.host import Host

WAL = "/data/member/wal"
SNAPSHOTS = "/data/member/snap"


def segments(host: Host) -> list[str]:
    return [f"{WAL}/{name}" for name in host.disk.list(WAL) if name.endswith(".wal")]


def snapshots(host: Host) -> list[str]:
    return [f"{SNAPSHOTS}/{name}" for name in host.disk.list(SNAPSHOTS) if name.endswith(".snap")]


def is_mute(host: Host) -> bool:
    mute = host.node.driver.raft.required_index > 0
    assert host.node.storage.rebuild.active == mute
    return mute


async def put_many(host: Host, first: int, last: int) -> None:
    for number in range(first, last):
        await host.put(b"%d" % number, b"v" * 500)
