"""A node that cannot start reports why and leaves nothing behind."""

import asyncio
import ctypes
import errno
import gc
import logging
import platform
from collections.abc import Callable
from pathlib import Path

import pytest
import uvloop

from kvstore.member.config.server import ServerConfig
from kvstore.member.daemon import run
from kvstore.member.heap_trimming import trim_heap
from kvstore.shared.runtime.gc_tuning import tune_gc
from wal.disk import OsDisk


async def test_unreadable_data_directory_is_rejected_with_a_hint(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    def deny(_: OsDisk, path: str) -> list[str]:
        raise PermissionError(errno.EACCES, "Permission denied", path)

    monkeypatch.setattr(OsDisk, "list", deny)
    with caplog.at_level(logging.CRITICAL, "kvstore"):
        assert await run(ServerConfig(data_dir=str(tmp_path))) == 1
    assert "wal: Permission denied; the user that runs this process must own" in caplog.text


async def test_empty_directory_cannot_join_without_peers(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    stop = asyncio.Event()
    stop.set()
    data = tmp_path / "data"
    config = ServerConfig(data_dir=str(data), initial_cluster_state="existing")
    with caplog.at_level(logging.CRITICAL, "kvstore"):
        assert await run(config, stop=stop) == 1
    assert f"--initial-cluster-state is existing, but {data} is empty" in caplog.text
    assert not data.exists()


async def test_missing_key_file_is_reported_before_anything_is_created(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    data = tmp_path / "data"
    cert = str(tmp_path / "c.pem")
    config = ServerConfig(
        data_dir=str(data),
        listen_client_urls=("https://127.0.0.1:1",),
        cert_file=cert,
        key_file=str(tmp_path / "k.pem"),
    )
    with caplog.at_level(logging.CRITICAL, "kvstore"):
        assert await run(config) == 1
    assert f"cannot start: --cert-file {cert}: cannot be read: No such file" in caplog.text
    assert not data.exists()


@pytest.mark.parametrize(
    ("new_loop", "looks_for_old_ones"),
    [(asyncio.SelectorEventLoop, True), (uvloop.new_event_loop, False)],
    ids=["asyncio", "uvloop"],
)
def test_full_collections_run_only_on_loops_that_leave_cycles(
    new_loop: Callable[[], asyncio.AbstractEventLoop], looks_for_old_ones: bool
) -> None:
    async def settle() -> None:
        tune_gc()

    before = gc.get_threshold()
    try:
        with asyncio.Runner(loop_factory=new_loop) as runner:
            runner.run(settle())
        assert (gc.get_threshold()[2] <= 10) is looks_for_old_ones
    finally:
        gc.set_threshold(*before)
        gc.unfreeze()


def _resident_bytes() -> int:
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    return pages * 4096


@pytest.mark.skipif(
    platform.libc_ver()[0] != "glibc", reason="other C libraries release memory automatically"
)
def test_fragmented_free_memory_is_returned_to_the_system() -> None:
    libc = ctypes.CDLL(None)
    libc.malloc.restype = ctypes.c_void_p
    # These are small enough to come from the heap, and the last one keeps it from shrinking.
    size, count = 64 * 1024, 1024
    chunks = [libc.malloc(size) for _ in range(count)]
    for chunk in chunks:
        ctypes.memset(chunk, 1, size)
    for chunk in chunks[:-1]:
        libc.free(ctypes.c_void_p(chunk))
    before = _resident_bytes()
    trim_heap()
    assert before - _resident_bytes() > size * count // 2
    libc.free(ctypes.c_void_p(chunks[-1]))
