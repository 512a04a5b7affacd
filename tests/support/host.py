"""One in-memory cluster member: its machine and the process that runs on it."""

import asyncio
import hashlib
import random
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from kvstore.errors import KvError, RemovedError
from kvstore.member.api.policy_formats import FORMATS
from kvstore.member.config.server import ServerConfig
from kvstore.member.node.auto_replace import NodeOpener
from kvstore.member.node.node import Environment, Node
from kvstore.member.rollout_leader import LeaderRollouts
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.member.rpc.service import Service, of_node
from kvstore.shared.runtime.memory_limit import MemoryLimit
from kvstore.types import (
    DeleteRangeRequest,
    DeleteRangeResponse,
    LeaseGrantRequest,
    LeaseGrantResponse,
    LeaseKeepAliveRequest,
    LeaseTimeToLiveRequest,
    PutRequest,
    PutResponse,
    RangeRequest,
    RangeResponse,
)
from raft.types import Role
from tests.support.memory_disk import MemoryDisk
from tests.support.memory_network import MemoryNetwork, ask_members
from tests.support.virtual_loop import ProcessKilledError

if TYPE_CHECKING:
    from kvstore.member.node.identity import MemberIdentity
    from kvstore.store.apply import StateMachine
    from tests.support.cluster import Cluster
    from tests.support.virtual_loop import Process

DISK_SECONDS = (0.0001, 0.003)
FILES = {"hmac.key": b"a secret that only the members share"}
"""The values that member settings may refer to."""
KEY_FILE = "encryption.key"
"""A file that differs between machines: see ``Host.add_key``."""
EPOCH_SECONDS = 1_700_000_000.0
"""The wall-clock time at which every virtual run starts."""


type Pending[T] = Coroutine[Any, Any, T]


class ProcessLostError(Exception):
    """The called process died, so the outcome of the call is unknown."""


class Host:
    """A machine with a persistent disk and a process that can be restarted."""

    def __init__(self, cluster: Cluster, number: int, config: ServerConfig) -> None:
        self.cluster = cluster
        self.number = number
        self.config = config
        self.disk = MemoryDisk()
        self.clock_rate = 1.0
        """The rate of this machine's clock relative to the loop's."""
        self.disk_seconds = DISK_SECONDS
        """The minimum and maximum duration of a disk job."""
        self.memory_limit: MemoryLimit | None = None
        self.wall_offset_seconds = 0.0
        """The offset of this machine's wall clock."""
        self.process: Process | None = None
        self._node: Node | None = None
        self._service: Service | None = None
        self._calls: dict[asyncio.Future[Any], None] = {}
        self._takes_short_way = False
        """Whether the last single-key range was sent as a get."""
        self.failure_expected = False
        self._stop_requested: Process | None = None
        self._leaving: tuple[Node, asyncio.Task[None]] | None = None
        """The most recently stopped node and its shutdown task."""
        self.ending: asyncio.Future[None] | None = None
        """The shutdown task, once the member has been removed from the cluster."""
        self._known_id = 0
        self._opening: NodeOpener | None = None
        self.network: MemoryNetwork
        self.joined = False
        """Whether it was started to join an existing cluster."""
        self.ids: list[int] = []
        """The member IDs that it has used on the network, in order."""
        self.key_lines: list[bytes] = []
        """The lines of its key file."""
        self.add_key()

    def add_key(self, *, is_on: bool = True) -> None:
        """Rotate the encryption key, or turn encryption off, from the next start."""
        key = hashlib.sha256(b"%d %d" % (self.number, len(self.key_lines))).hexdigest()
        self.key_lines.insert(0, key.encode() if is_on else b"none")

    def read_file(self, path: str) -> bytes:
        """Return a file that the member's settings refer to."""
        return b"\n".join(self.key_lines) if path == KEY_FILE else FILES[path]

    @property
    def up(self) -> bool:
        """Whether a process is running, even if paused."""
        return self._node is not None and self.process is not None and self.process.alive

    @property
    def opens(self) -> bool:
        """Whether a process is running that is not yet, or no longer, a member."""
        return self._node is None and self.process is not None and self.process.alive

    @property
    def node(self) -> Node:
        assert self._node is not None, f"member {self.number} is down"
        return self._node

    @property
    def service(self) -> Service:
        assert self._service is not None, f"member {self.number} is down"
        return self._service

    @property
    def machine(self) -> StateMachine:
        return self.node.applier.machine

    @property
    def member_id(self) -> int:
        return self.node.member_id

    @property
    def known_id(self) -> int:
        """The current member ID, or the last one if the member is down."""
        return self._known_id

    @property
    def leads(self) -> bool:
        return self.up and self.node.driver.role == Role.LEADER

    @property
    def running(self) -> Process:
        assert self.process is not None, f"member {self.number} is down"
        return self.process

    def run(self, function: Callable[..., Any], *args: Any) -> Any:
        """Call a function in this member's process."""
        return self.running.run(function, *args)

    async def join(self) -> None:
        """Start for the first time, joining a running cluster with its current member list.

        Raises:
            ConfigError: No responding member lists this one.
        """
        urls = {
            host.config.name: host.config.initial_advertise_peer_urls
            for host in (*self.cluster.hosts, self)
        }
        self.config = msgspec.structs.replace(self.config, initial_cluster=urls)
        before = self.known_id
        try:
            await self.start()
        finally:
            self.joined = self.known_id != before

    async def start(self, *, power_cut_after_steps: int | None = None) -> None:
        """Start a process from the disk's contents, as ``kvstore serve`` does.

        If the member must be replaced first, this waits until the others have done so.

        Args:
            power_cut_after_steps: Cut the power after this many disk steps, unless None.
        """
        loop, wire, rng = self.cluster.loop, self.cluster.wire, self.cluster.rng
        assert not self.up, f"member {self.number} is up"
        self.process = process = loop.new_process(self.config.name)
        process.member = self._known_id
        process.set_clock_rate(self.clock_rate)
        node_rng = random.Random(rng.getrandbits(64))
        delays = random.Random(rng.getrandbits(64))
        self.disk.steps_left = power_cut_after_steps
        self.disk.schedule = lambda run: loop.call_later(delays.uniform(*self.disk_seconds), run)

        def new_network(identity: MemberIdentity) -> MemoryNetwork:
            self.ids.append(identity.member_id)
            process.member = identity.member_id
            self.network = MemoryNetwork(
                wire, process, identity.cluster_id, self.config.listen_peer_urls
            )
            return self.network

        environment = Environment(
            self.disk,
            new_network,
            node_rng,
            check_invariants=True,
            read_file=self.read_file,
            memory_limit=self.memory_limit,
            wall_clock=lambda: EPOCH_SECONDS + loop.now + self.wall_offset_seconds,
        )
        self._opening = NodeOpener(self.config, environment, ask_members)
        await self._open(process, None)

    async def renew(self, failure: BaseException) -> None:
        """Continue in the same process as a new member, as ``kvstore serve`` does on
        replacement.
        """
        process = self.running
        with suppress(ProcessKilledError):
            if process is not self._stop_requested:
                await self._end_member(process)
            if process is not self._stop_requested:
                self._disown()
                await self._open(process, failure)

    def ends_in_replacement(self, failure: BaseException) -> bool:
        """Return whether the process continues as a new member after this failure."""
        return self._opening is not None and self._opening.ends_in_replacement(failure)

    async def _open(self, process: Process, failure: BaseException | None) -> None:
        opening = self._opening
        assert opening is not None, f"member {self.number} is down"

        async def opened() -> Node:
            node = await opening.open(failure)
            # Notify immediately, so that the node never runs unobserved.
            self._node = node
            self._service = of_node(node, FORMATS)
            LeaderRollouts(node, self._service)
            self._known_id = node.member_id
            for notice in self.cluster.on_node:
                notice(self)
            return node

        try:
            node = await process.finish(opened())
            node.failed.add_done_callback(self._on_failed, context=self.cluster.loop.no_process)
            await process.finish(node.start())
        except ProcessKilledError:
            # The kill has already cleaned up.
            return
        except BaseException as error:
            if process.alive:
                # Release its lock and open files; unsynced data may be lost too.
                self.crash()
            if isinstance(error, RemovedError):
                self.ending = self.cluster.loop.create_future()
                self.ending.set_result(None)
            raise

    def exits_cleanly(self, failure: BaseException) -> bool:
        """Return whether this failure is a removal from the cluster, which exits cleanly."""
        return isinstance(failure, RemovedError) and not self.ends_in_replacement(failure)

    def _on_failed(self, failed: asyncio.Future[BaseException]) -> None:
        if self.exits_cleanly(failed.result()):
            self.ending = self.cluster.loop.create_task(self.stop())

    def _end(self) -> None:
        self.running.kill()
        self._disown()

    def _disown(self) -> None:
        """Forget the process and its node."""
        self._node = self._service = None
        for responded in list(self._calls):
            if not responded.done():
                responded.set_exception(ProcessLostError(f"member {self.number} went away"))

    def crash(self) -> None:
        """Cut the power. Unsynced data may be lost entirely, lost in part or torn."""
        self._end()
        self.disk.crash(self.cluster.rng)
        self._turn_off()

    def kill(self) -> None:
        """SIGKILL the process. The disk keeps all written data, synced or not."""
        self._end()
        self.disk.kill(self.cluster.rng)
        self._turn_off()

    def _turn_off(self) -> None:
        """Prevent the remains of the process from touching the disk."""
        self.disk.steps_left = 0

    @property
    def is_stopping(self) -> bool:
        """Whether the running node has begun a graceful shutdown."""
        return self._leaving is not None and self._leaving[0] is self.node

    async def stop(self) -> None:
        """Stop the process gracefully. Concurrent calls wait for the same shutdown."""
        self._stop_requested = process = self.running
        with suppress(ProcessKilledError):
            await self._end_member(process)
            if process.alive:
                self._end()

    async def _end_member(self, process: Process) -> None:
        """Stop the running node once, however many callers wait for it."""
        node = self.node
        if self._leaving is None or self._leaving[0] is not node:
            self._leaving = node, self.cluster.loop.create_task(process.finish(node.stop()))
        await asyncio.shield(self._leaving[1])

    def pause(self, seconds: float) -> None:
        """Pause the process for some virtual seconds."""
        process = self.running
        process.pause()
        self.cluster.loop.call_later(seconds, process.resume)

    # --- calls ------------------------------------------------------------------------------------

    async def call(self, method: str, request: Any, caller: CallContext = ANONYMOUS_CALLER) -> Any:
        """Call the service as an API handler would.

        Raises:
            KvError: The call failed.
            ProcessLostError: The process died before responding.
        """
        return await self.begin(method, request, caller)

    def begin(
        self, method: str, request: Any, caller: CallContext = ANONYMOUS_CALLER
    ) -> asyncio.Future[Any]:
        """Start a call and return its future. Canceling it acts like a client disconnect."""
        responded, work = self._prepare(method, request, caller)
        self.run(work)
        return responded

    def send(
        self, method: str, request: Any, caller: CallContext = ANONYMOUS_CALLER
    ) -> asyncio.Future[Any]:
        """Like ``begin``, but a paused process receives the call when it resumes."""
        responded, work = self._prepare(method, request, caller)
        self.running.call_soon(work)
        return responded

    def _prepare(
        self, method: str, request: Any, caller: CallContext
    ) -> tuple[asyncio.Future[Any], Callable[[], None]]:
        """Return the future for a response and the function that makes the call."""
        process, loop = self.running, self.cluster.loop
        responded: asyncio.Future[Any] = loop.create_future()
        self._calls[responded] = None
        responded.add_done_callback(self._calls.pop)
        service = self.service
        call = getattr(service, method)
        if method == "range" and _is_get(request):
            # Alternate, because REST sends a range instead of a get.
            self._takes_short_way = not self._takes_short_way
            if self._takes_short_way:
                call = partial(_get, service)

        def reply(response: Any) -> None:
            if responded.cancelled():
                return
            assert not responded.done(), "a call got two responses"
            if isinstance(response, KvError):
                responded.set_exception(response)
            else:
                responded.set_result(response)

        def work() -> None:
            call_off = call(request, caller, reply)
            if call_off is not None:
                responded.add_done_callback(
                    lambda done: process.call_soon(call_off) if done.cancelled() else None,
                    context=loop.no_process,
                )

        return responded, work

    def put(
        self, key: bytes, value: bytes, *, lease: int = 0, caller: CallContext = ANONYMOUS_CALLER
    ) -> Pending[PutResponse]:
        return self.call("put", PutRequest(key, value, lease), caller)

    def range(
        self, key: bytes, range_end: bytes = b"", *, serializable: bool = False, revision: int = 0
    ) -> Pending[RangeResponse]:
        request = RangeRequest(key, range_end, serializable=serializable, revision=revision)
        return self.call("range", request)

    async def get(self, key: bytes, *, serializable: bool = False) -> bytes | None:
        kvs = (await self.range(key, serializable=serializable)).kvs
        return kvs[0].value if kvs else None

    def delete(self, key: bytes, range_end: bytes = b"") -> Pending[DeleteRangeResponse]:
        return self.call("delete_range", DeleteRangeRequest(key, range_end))

    def grant(self, seconds: int, lease: int = 0) -> Pending[LeaseGrantResponse]:
        return self.call("lease_grant", LeaseGrantRequest(seconds, lease))

    async def keep_alive(self, lease: int) -> int:
        return int((await self.call("lease_keep_alive", LeaseKeepAliveRequest(lease))).TTL)

    async def time_to_live(self, lease: int) -> int:
        return int((await self.call("lease_time_to_live", LeaseTimeToLiveRequest(lease))).TTL)


def _is_get(request: RangeRequest) -> bool:
    """Return whether the request qualifies for the fast path."""
    mere = RangeRequest(request.key, serializable=request.serializable)
    return bool(request.key) and request == mere


def _get(
    service: Service, request: RangeRequest, caller: CallContext, reply: Callable[[Any], None]
) -> None:
    service.get(request.key, caller, reply, is_serializable=request.serializable)
