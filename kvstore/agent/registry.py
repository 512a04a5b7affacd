"""The services registered with this agent, and the leases that keep their keys alive."""

import asyncio
import contextlib
import hmac
import logging
import secrets
from collections.abc import Iterable
from typing import Final
from weakref import WeakValueDictionary

from msgspec import UNSET
from msgspec.structs import replace

from kvstore.agent.checks import Check
from kvstore.agent.cluster import QUORUM_SECONDS, Cluster, Range
from kvstore.agent.data_directory import DataDirectory, SavedCheck, SavedService
from kvstore.agent.definitions import CHECKS_MAX, CheckDefinition, CheckUpdate, ServiceDefinition
from kvstore.agent.errors import AgentError, requiring
from kvstore.agent.instances import (
    CheckState,
    Instance,
    Node,
    accepts_edit,
    decode_instance,
    encode_instance,
    has_manual_drain,
    key_of,
    maintenance_check,
    prefix_of,
)
from kvstore.agent.prober import Prober
from kvstore.client import is_transient, op
from kvstore.client.discovery.drain import deregister, last_version, revoke
from kvstore.client.lowlevel import jittered, keep_alive
from kvstore.errors import ErrorKind, KvError
from kvstore.types import KeyValue, LeaseGrantRequest, PutRequest, RequestOp, TxnRequest, calls
from kvstore.waiting import wait_done

log: Final = logging.getLogger("kvstore.agent")

SERVICES_MAX: Final = 1_000
LEASE_SECONDS: Final = 20
RENEWAL_SECONDS: Final = 3.0
RETRY_SECONDS: Final = 1.0
WRITE_ATTEMPTS_MAX: Final = 5
_ALIAS_MARK: Final = "~"
"""Separates a node's name from the suffix that sets it apart. ``--node`` cannot contain it."""


def _new_lease_id() -> int:
    """Choose a lease ID in advance, so that granting it again needs no new file."""
    return secrets.randbits(62) + 1


class LocalService:
    """A registered service.

    Attributes:
        token: The registrant's token, which every write and renewal uses.
        changed: Set when a check's status has changed.
        saved: The content of the service's file.
        published: The value that was last written or confirmed, or empty if that is uncertain.
        is_restored: Whether the service was read from its file and is not yet published.
        is_drained: Whether the key last had an operator's drain, which must outlast its expiry.
        is_resuming: Whether the next write ends that drain.
        revision: A revision up to which the key's changes are known, or 0 if it is new.
        problem: Why the last attempt to maintain the service failed, or empty.
        rejection: Why the cluster rejects the registration, or empty.
    """

    def __init__(self, node: Node, definition: ServiceDefinition, token: str, lease: int) -> None:
        self.node = node
        self.definition = definition
        self.key = key_of(node, definition)
        self.prefix = prefix_of(definition.Name)
        self.token = token
        self.lease = lease
        self.checks: dict[str, Check] = {}
        self.changed = asyncio.Event()
        self.saved: SavedService | None = None
        self.published = b""
        self.is_restored = self.is_drained = self.is_resuming = False
        self.revision = 0
        self.problem = self.rejection = ""
        self.task: asyncio.Task[None] | None = None

    def instance(self) -> Instance:
        """Return the current state."""
        return Instance(self.node, self.definition, [each.state for each in self.checks.values()])

    def described(self, item: KeyValue | None) -> Instance:
        """Return the state with the latest outputs, any drain, and any rejection, given the key."""
        name, stored = self.definition.ID, item and decode_instance(item)
        drain = [maintenance_check(name)] if self.is_drained else []
        extra = stored.checks if stored else drain
        checks = {each.id: each for each in extra if each.kind == "maintenance"}
        checks |= {n: replace(c.state, output=c.output) for n, c in self.checks.items()}
        if self.rejection:
            output = f"{self.rejection}; fix that, or register again with another token"
            checks[""] = CheckState(f"registration:{name}", "Registration", "critical", "", output)
        return Instance(self.node, self.definition, list(checks.values()))

    def is_taken(self, item: KeyValue) -> bool:
        """Return whether its key holds the instance of another agent with the same node name."""
        other = decode_instance(item)
        if other is None or not item.lease or other.node.name != self.node.name:
            return False
        has_moved = other.node.address != self.node.address
        if item.lease == self.lease:
            # A clone has the same leases. After a restart, the address may be a former one.
            return has_moved and not self.is_restored
        # With equal addresses, it is this agent's own from before it lost its files, unless it
        # has replaced what this agent wrote since.
        own, theirs = self.definition, other.service
        is_elsewhere = has_moved or (theirs.Address, theirs.Port) != (own.Address, own.Port)
        return is_elsewhere or bool(self.published)

    def trusts(self, token: str) -> bool:
        """Return whether a token is the registrant's."""
        return hmac.compare_digest(token.encode(errors="replace"), self.token.encode())

    def record(self) -> SavedService:
        """Return the state to save."""
        checks = [
            SavedCheck(each.definition, each.state.status, each.state.output)
            for each in self.checks.values()
        ]
        fields = self.token, self.lease, self.node.name, self.is_drained, self.rejection or UNSET
        return SavedService(1, self.definition, checks, *fields)


class Registry:
    """Registers services, and keeps their keys in line with their checks."""

    def __init__(self, cluster: Cluster, node: Node, directory: DataDirectory) -> None:
        self._cluster = cluster
        self._node = node
        self._alias: Node | None = None
        """The node under which services are listed if another agent has their keys."""
        self._directory = directory
        self._prober = Prober()
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self.services: dict[str, LocalService] = {}
        for saved in directory.services():
            # The key of a former node name must expire with its lease.
            own = node
            if saved.node.startswith(node.name + _ALIAS_MARK):
                own = self._alias = Node(saved.node, node.address)
            lease = saved.lease if saved.node == own.name else _new_lease_id()
            service = LocalService(own, saved.service, saved.token, lease)
            service.saved, service.is_restored = saved, True
            service.is_drained, service.revision = saved.is_drained, 1
            service.rejection = "" if saved.rejection is UNSET else saved.rejection
            for each in saved.checks:
                service.checks[each.definition.CheckID] = self._check(saved.service.ID, each)
            self._start(service, service.checks.values())

    async def close(self) -> None:
        """Stop renewing. The keys remain until their leases expire, which covers a restart."""
        tasks = [service.task for service in self.services.values() if service.task]
        for service in self.services.values():
            self._stop(service)
        await asyncio.gather(*tasks, return_exceptions=True)
        for service in list(self.services.values()):
            if (record := service.record()) != service.saved:
                try:
                    await asyncio.to_thread(self._directory.save, record)
                except OSError as error:
                    log.warning("cannot save service %r: %s", service.definition.ID, error)

    def replace_token(self, old: str, new: str) -> None:
        """Maintain the registrations of a rotated token with its successor."""
        for service in self.services.values():
            if service.trusts(old):
                service.token = new
                service.changed.set()

    def service(self, service_id: str) -> LocalService:
        """Return a service, or raise ``AgentError``."""
        if service_id not in self.services:
            raise AgentError(f"Unknown service ID {service_id!r} on this agent", 404)
        return self.services[service_id]

    def owner(self, check_id: str) -> LocalService:
        """Return the service that has a check, or raise ``AgentError``."""
        for service in self.services.values():
            if check_id in service.checks:
                return service
        raise AgentError(f"Unknown check ID {check_id!r} on this agent", 404)

    def passes(self, key: bytes) -> bool:
        """Return whether a key belongs to an undrained service that has checks, and passes them."""
        return any(
            each.checks and not each.is_drained and each.instance().status != "critical"
            for each in self.services.values()
            if each.key == key
        )

    async def _authorize(self, token: str, service: LocalService) -> None:
        """Require write permission on a service's key. Its registrant needs no quorum for that."""
        is_registrant = service.trusts(token)
        try:
            async with asyncio.timeout(QUORUM_SECONDS if is_registrant else None):
                store = self._cluster.store(token)
                # A renewal checks the token without a log entry, which suits heartbeats. It is not
                # enough for other callers, because anyone may renew a lease that has no keys.
                if not (is_registrant and await self._renew(service)):
                    # Both branches are authorized, although no key is ever at this revision.
                    never = op.at_revision(service.key, -1)
                    with requiring("readwrite", service.prefix):
                        await store.txn(when=[never], then=[op.delete(service.key)])
        except TimeoutError:
            pass
        except KvError as error:
            if not (is_registrant and is_transient(error)):
                raise

    async def register(
        self,
        token: str,
        definition: ServiceDefinition,
        checks: list[CheckDefinition],
        *,
        replace_checks: bool,
    ) -> None:
        """Register a service, or replace the one with its ID."""
        async with self._lock(definition.ID):
            old = self.services.get(definition.ID)
            if old is None and len(self.services) >= SERVICES_MAX:
                raise AgentError(f"the agent already has {SERVICES_MAX} services", 429)
            node = self._node if old is None else old.node
            new = LocalService(node, definition, token, _new_lease_id())
            if old is not None:
                await self._authorize(token, old)
                new.lease = old.lease if old.key == new.key else new.lease
                new.checks = {
                    name: check
                    for name, check in old.checks.items()
                    if not replace_checks or check.state.kind == "maintenance"
                }
            with requiring("readwrite", new.prefix):
                await self._install(old, new, checks)
            if old is not None and old.lease != new.lease:
                await self._revoke(token, old)

    async def change_checks(
        self, token: str, service_id: str, add: list[CheckDefinition], remove: str = ""
    ) -> None:
        """Add, replace or remove checks of a service. Ending maintenance also ends a drain."""
        async with self._lock(service_id):
            old = self.service(service_id)
            await self._authorize(token, old)
            new = LocalService(old.node, old.definition, old.token, old.lease)
            new.checks = {name: check for name, check in old.checks.items() if name != remove}
            new.is_resuming = not add and remove == maintenance_check(service_id).id
            await self._install(old, new, add)

    async def deregister(self, token: str, service_id: str) -> None:
        """Remove a service and its checks."""
        async with self._lock(service_id):
            service = self.service(service_id)
            await self._authorize(token, service)
            await self._remove(token, service)

    async def update_check(self, token: str, check_id: str, update: CheckUpdate) -> None:
        """Set the status of a TTL check, and restart its TTL."""
        service = self.owner(check_id)
        await self._authorize(token, service)
        # The service may have been registered again in the meantime.
        key, service = service.key, self.owner(check_id)
        check = service.checks[check_id]
        if check.state.kind != "ttl" or service.key != key:
            raise AgentError(f'CheckID "{check_id}" does not have associated TTL')
        is_change = update.Status != check.state.status
        check.start()
        check.update(update.Status, update.Output)
        if is_change:
            # Let the caller's next query see the change. ``_maintain`` retries after a failure.
            with contextlib.suppress(TimeoutError, KvError):
                async with asyncio.timeout(QUORUM_SECONDS), self._lock(service.definition.ID):
                    await self._publish(self.service(service.definition.ID))

    def _lock(self, service_id: str) -> asyncio.Lock:
        return self._locks.setdefault(service_id, asyncio.Lock())

    def _check(self, service_id: str, saved: SavedCheck) -> Check:
        def on_change() -> None:
            self.services[service_id].changed.set()

        return Check(saved.definition, saved.status, saved.output, self._prober, on_change)

    async def _install(
        self, old: LocalService | None, new: LocalService, added: list[CheckDefinition]
    ) -> None:
        """Publish and save a service, and only then let it take the place of the old one."""
        service_id = new.definition.ID
        if old is not None and old.key == new.key:
            new.is_drained, new.revision = old.is_drained, old.revision
        others = {*s.checks for s in self.services.values() if s is not old}
        for definition in added:
            name = definition.CheckID
            if name in others:
                raise AgentError(f"Invalid check: another service has the CheckID {name!r}")
            saved = SavedCheck(definition, definition.Status)
            if old is not None and name in old.checks:
                state = old.checks[name].state
                saved = SavedCheck(definition, state.status, state.output)
            new.checks[name] = self._check(service_id, saved)
        if sum(check.state.kind != "maintenance" for check in new.checks.values()) > CHECKS_MAX:
            raise AgentError(f"a service can have at most {CHECKS_MAX} checks")
        encode_instance(new.instance())
        try:
            await self._publish(new)
            await self._save(new)
        except KvError, OSError:
            if old is not None:
                old.published = b""
                old.changed.set()
            if old is None or old.lease != new.lease:
                transport = self._cluster.store(new.token).transport
                with contextlib.suppress(KvError):
                    await revoke(transport, new.lease, RENEWAL_SECONDS)
            raise
        if old is not None:
            self._stop(old, keep=new.checks.values())
        self._start(new, [new.checks[definition.CheckID] for definition in added])

    def _start(self, service: LocalService, checks: Iterable[Check]) -> None:
        self.services[service.definition.ID] = service
        service.task = asyncio.create_task(self._maintain(service))
        for check in checks:
            check.start()

    def _stop(self, service: LocalService, keep: Iterable[Check] = ()) -> None:
        for check in set(service.checks.values()).difference(keep):
            check.stop()
        if service.task is not None and service.task is not asyncio.current_task():
            service.task.cancel()

    async def _remove(self, token: str, service: LocalService) -> None:
        await asyncio.to_thread(self._directory.remove, service.definition.ID)
        self._stop(service)
        del self.services[service.definition.ID]
        await self._revoke(token, service)

    async def _revoke(self, token: str, service: LocalService) -> None:
        """Delete a service's key, in the background if the cluster is unavailable.

        A new leader restarts every lease, so waiting for expiry would keep sending traffic to a
        stopped instance.
        """
        transport, value = self._cluster.store(token).transport, encode_instance(service.instance())
        key, is_lost = service.key, bool(service.problem)
        await deregister(transport, key, value, service.lease, RENEWAL_SECONDS, is_lost=is_lost)

    async def _maintain(self, service: LocalService) -> None:
        """Renew the lease and publish changes until the service is replaced or removed."""
        service_id = service.definition.ID
        while self.services.get(service_id) is service:
            service.changed.clear()
            try:
                async with self._lock(service_id):
                    if any(check.is_abandoned for check in service.checks.values()):
                        log.warning("deregistering %r, which stayed critical", service_id)
                        await self._remove(service.token, service)
                        return
                    await self._publish_and_save(service)
                if service.problem:
                    log.info("service %r is up to date again", service_id)
                service.problem = ""
            except (KvError, OSError, AgentError) as error:
                if service.problem != str(error):
                    log.warning("cannot maintain service %r: %s", service_id, error)
                service.problem = str(error)
            seconds = jittered(RETRY_SECONDS) if service.problem else RENEWAL_SECONDS
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    await service.changed.wait()

    async def _publish_and_save(self, service: LocalService) -> None:
        """Save a service even if publishing fails, so that a restart does not revive its checks."""
        try:
            await self._publish(service, RENEWAL_SECONDS)
        except KvError as error:
            if not is_transient(error):
                service.rejection = str(error)
            await self._save(service)
            raise
        service.rejection = ""
        await self._save(service)

    async def _save(self, service: LocalService) -> None:
        """Save a service if it has changed, and keep publishing it while the disk hangs."""
        record = service.record()
        if record == service.saved:
            return
        saving = asyncio.create_task(asyncio.to_thread(self._directory.save, record))
        try:
            while not (await wait_done([saving], seconds=RENEWAL_SECONDS))[0]:
                log.warning("still saving service %r; check the disk", service.definition.ID)
                with contextlib.suppress(KvError, AgentError):
                    await self._publish(service, RENEWAL_SECONDS)
        finally:
            saving.cancel()
        saving.result()
        service.saved = record

    async def _renew(self, service: LocalService, seconds: float | None = None) -> bool:
        """Renew the lease, and return whether it exists."""
        try:
            await keep_alive(self._cluster.store(service.token).transport, service.lease, seconds)
        except KvError as error:
            if error != ErrorKind.LEASE_NOT_FOUND.error():
                raise
            return False
        return True

    async def _publish(self, service: LocalService, seconds: float | None = None) -> None:
        """Renew or recreate the lease, and write the key if it is missing or outdated."""
        if not await self._renew(service, seconds):
            if service.is_restored:
                self._distrust(service)
            await self._grant(service, seconds)
        for _ in range(WRITE_ATTEMPTS_MAX):
            if await self._write(service, seconds):
                return
        raise ErrorKind.TOO_MANY_REQUESTS.error()

    async def _grant(self, service: LocalService, seconds: float | None) -> None:
        transport = self._cluster.store(service.token).transport
        grant = LeaseGrantRequest(LEASE_SECONDS, service.lease)
        try:
            await transport.invoke(calls.LEASE_GRANT, grant, idempotent=True, seconds=seconds)
        except KvError as error:
            if error != ErrorKind.LEASE_EXIST.error():
                raise

    async def _step_aside(self, service: LocalService, seconds: float | None) -> None:
        """Leave a service's key to another agent, and use a node name that no other has.

        The name changes, and not only the key, because Consul's clients identify an instance by its
        node and ID. The lease changes, because a clone of this machine has the same one.
        """
        if self._alias is None or self._alias == service.node:
            name = self._node.name + _ALIAS_MARK + secrets.token_hex(4)
            self._alias = Node(name, self._node.address)
        taken = service.key.decode()
        service.node, service.key = self._alias, key_of(self._alias, service.definition)
        service.lease, service.published, service.revision = _new_lease_id(), b"", 0
        log.info("another agent has %r; using %r", taken, service.key.decode())
        await self._grant(service, seconds)

    async def _write(self, service: LocalService, seconds: float | None) -> bool:
        """Update the key, or return False if it changed after it was read, as by a drain."""
        transport = self._cluster.store(service.token).transport
        snapshot = await self._cluster.read(service.token, Range(service.key), seconds=seconds)
        items = snapshot.items
        if items and service.is_taken(items[0]):
            await self._step_aside(service, seconds)
            return False
        if items:
            service.is_drained = has_manual_drain(service.key, items[0].value)
        elif service.revision:
            last = await last_version(transport, service.key, service.revision)
            if last and last.lease == service.lease:
                service.is_drained = has_manual_drain(service.key, last.value)
        service.is_drained &= not service.is_resuming
        instance = service.instance()
        value = encode_instance(instance)
        required = encode_instance(instance, is_drained=True) if service.is_drained else value
        is_own = bool(items) and items[0].lease == service.lease
        # A drain stays until it is undone, and any other edit until the instance changes.
        if is_own and value == service.published and accepts_edit(instance, items[0]):
            required = items[0].value
        if not is_own or required != items[0].value:
            service.published = b""
            request = TxnRequest(
                [op.at_revision(service.key, items[0].mod_revision if items else 0)],
                [RequestOp(request_put=PutRequest(service.key, required, service.lease))],
            )
            result = await transport.invoke(calls.TXN, request, idempotent=True, seconds=seconds)
            if not result.succeeded:
                return False
        service.published, service.revision = value, snapshot.revision
        service.is_restored = service.is_resuming = False
        return True

    def _distrust(self, service: LocalService) -> None:
        """Discard restored results that outlived the lease, as after a reboot."""
        for check in service.checks.values():
            if not check.has_result and check.state.kind != "maintenance":
                check.update("critical", "no result since the agent restarted")
