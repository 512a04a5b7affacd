"""The values of an instance at one revision, and the ways to read them from a cluster."""

import contextlib
import http
from collections.abc import Sequence
from functools import partial
from itertools import chain, repeat
from typing import Any, Final

import msgspec

import kvstore.types as t
from kvstore.client.models import Pages, range_of
from kvstore.client.settings.document_rules import DocumentRule, read_rules
from kvstore.client.transport import json_codec
from kvstore.client.transport.address import Address
from kvstore.client.transport.base import DedicatedConnection, Failover, Rest, headers
from kvstore.client.transport.dials import extra_handshake_seconds
from kvstore.client.transport.order import jittered
from kvstore.client.transport.retry import is_unknown_call
from kvstore.client.watch.status import FollowStatus
from kvstore.errors import ErrorKind, KvError
from kvstore.types import calls
lazy from kvstore.client.watch.wait import first_event
lazy from kvstore.client.watch.watcher import ResumingWatch

WAIT_SECONDS: Final = 10
SLACK_SECONDS: Final = 4
"""How much longer than its wait a long poll may take before the member counts as frozen."""
REJECTED_SECONDS: Final = 4
"""The pause after a member had too many requests for a long poll."""
PROBE_SECONDS: Final = 30
"""How often to check whether a cluster without views, such as etcd, has been replaced."""

"""As in etcd, a wrong password or a missing user is an invalid argument."""


class ConfigView(msgspec.Struct, frozen=True):
    """The values under an instance's prefixes, at one revision.

    Attributes:
        layers: One mapping per prefix, in order, with keys relative to the prefix.
        rollout: The IDs of the rollouts whose candidates are included, or an empty string.
        violations: Violations of the policy rules that span keys. They make the view invalid.
        secrets: The full keys whose values are secret.
        secret_values: Their values.
        is_cached: Whether the values come from a cache file instead of the cluster.
        hints: The types and positions of the values in ``layers``, if any has them.
        rules: The policies that give the merged document its types, or None if they were not read.
    """

    revision: int
    layers: tuple[dict[bytes, bytes], ...]
    rollout: str = ""
    violations: tuple[t.Violation, ...] = ()
    secrets: frozenset[bytes] = frozenset()
    secret_values: tuple[bytes, ...] = ()
    cluster_id: int = 0
    is_cached: bool = False
    hints: tuple[dict[bytes, str], ...] = ()
    rules: tuple[DocumentRule, ...] | None = None

    def __repr__(self) -> str:
        return f"<ConfigView of {sum(map(len, self.layers))} keys at revision {self.revision}>"

    def contents(self) -> list[tuple[dict[bytes, bytes], dict[bytes, str]]]:
        """Return the values and the hints of each layer."""
        return list(zip(self.layers, chain(self.hints, repeat({})), strict=False))

    def redact(self, text: str) -> str:
        """Mask this view's secret values, and fragments of them, in a message."""
        return t.redact(text, self.masked_values())

    def masked_values(self) -> list[bytes]:
        """Return the secret values, and the private keys in the other values."""
        values = ((value, False) for layer in self.layers for value in layer.values())
        return [*self.secret_values, *t.secret_parts(values)]

    def has_values_of(self, other: ConfigView | None) -> bool:
        """Return whether two views have the same values, and both or neither are cached."""
        if other is None or self.is_cached != other.is_cached or self.rules != other.rules:
            return False
        return self.contents() == other.contents() and self.violations == other.violations


def is_unsupported(error: KvError) -> bool:
    """Return whether the cluster lacks views and reports: it is etcd, or must raise its format."""
    return is_unknown_call(error) or ErrorKind.UPGRADE_REQUIRED.matches(error)


class ViewReader:
    """Reads an instance's views with long polls, or with watches if the cluster has no views."""

    def __init__(
        self,
        transport: Failover[Any],
        reporter: t.Reporter,
        status: FollowStatus,
        *,
        with_rules: bool = False,
    ) -> None:
        self._transport = transport
        self._reporter = reporter
        self._status = status
        self._view = ConfigView(0, ())
        self._digest = ""
        self._connection: DedicatedConnection | None = None
        self._endpoint: Address | None = None
        self._has_failed = False
        """Whether the last poll timed out or was rejected, and has left its connection open."""
        self._changed = transport.signal()
        self._closed = False
        self._is_supported = True
        self._with_rules = with_rules
        self._rules_stamp = 0, 0
        """The cluster ID and the policy stamp from just before the rules were read."""

    @property
    def has_read(self) -> bool:
        """Whether a view has been read, so that ``wait`` may be called."""
        return bool(self._view.layers)

    def close(self) -> None:
        """End the wait in progress. This method is thread-safe."""
        self._closed = True
        self._changed.set()
        self.disconnect()

    def disconnect(self) -> None:
        """Close the connection of the long polls."""
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()

    async def read(self, seconds: float | None = None) -> ConfigView:
        """Read the current view from any member, by default within the client's timeout.

        Raises:
            KvError: No member could serve it.
        """
        request = self._request(0)
        try:
            response = await self._transport.invoke(calls.CONFIG_VIEW, request, seconds=seconds)
        except KvError as error:
            if not is_unsupported(error):
                raise
            self._is_supported, self._digest = False, ""
            self._view = await _read_keys(self._transport, self._reporter.prefixes)
            if self._with_rules:
                self._view = msgspec.structs.replace(self._view, rules=())
            return self._view
        self._is_supported = True
        return await self._accept(response, seconds)

    async def wait(self) -> ConfigView | None:
        """Wait for a while for a newer view. Return None if the caller must ``read`` instead.

        Raises:
            KvError: The keys cannot be watched.
        """
        if not self._is_supported:
            await self._watch()
            return None
        # ``read`` finds another member, refreshes the token, or raises the error.
        try:
            if (body := await self._poll()) is not None:
                return await self._accept(json_codec.decode(t.ConfigViewResponse, body))
        except OSError, KvError:
            self.disconnect()
        return None

    def _request(self, wait_seconds: int) -> t.ConfigViewRequest:
        return t.ConfigViewRequest(
            self._reporter, self._view.revision, self._digest, wait_seconds * 1000
        )

    async def _poll(self) -> bytes | None:
        # A dedicated connection leaves the pool to the application, and ``close`` can end it.
        transport = self._transport
        token = await transport.obtain_token()
        if not await self._is_reusable():
            self.disconnect()
        connection = self._connection
        if connection is None:
            connection = self._connection = await self._dial()
        if self._closed:
            return None
        connection.allow(WAIT_SECONDS + SLACK_SECONDS)
        body = json_codec.encode(self._request(WAIT_SECONDS))
        await connection.send(json_codec.path_of(calls.CONFIG_VIEW), body, headers(token))
        self._has_failed = True
        try:
            status = await connection.status()
        except TimeoutError:
            if connection.awaited_path:
                return None
            raise
        body = await connection.read()
        if status == http.HTTPStatus.TOO_MANY_REQUESTS and not self._closed:
            await self._changed.wait(jittered(REJECTED_SECONDS))
        self._has_failed = status != http.HTTPStatus.OK
        return None if self._has_failed else body

    async def _is_reusable(self) -> bool:
        """Return whether the next poll may use the connection, and discard any late response.

        After a failure, it may not if ``read`` has since moved the client to another member.
        """
        connection, endpoint = self._connection, self._endpoint
        if connection is None or endpoint is None or endpoint.is_retired:
            return False
        if self._has_failed:
            if not endpoint.is_one_member or endpoint is not self._transport.order.current[0]:
                return False
            if connection.awaited_path:
                connection.allow(SLACK_SECONDS)
                await connection.status()
                await connection.read()
        return connection.kept

    async def _dial(self) -> DedicatedConnection:
        """Connect to the member that serves the client's calls, or to another if it is stopping.

        A stopping member rejects connections, but still serves the open ones. The heartbeats stay
        there until it sends them away, so that they do not wait behind the long polls' handshakes.
        """
        first, *others = self._transport.ordered_endpoints()
        # The member of the previous poll, which has failed, comes last.
        others.sort(key=lambda each: each is self._endpoint)
        for endpoint in (first, *others):
            self._endpoint = endpoint
            with contextlib.suppress(ConnectionRefusedError):
                # A member that freezes now is noticed no later than during a poll.
                handshake_seconds = extra_handshake_seconds(endpoint, WAIT_SECONDS)
                return await self._transport.dial(endpoint, SLACK_SECONDS, handshake_seconds)
        raise ConnectionRefusedError("no member accepts connections")

    async def _accept(
        self, response: t.ConfigViewResponse, seconds: float | None = None
    ) -> ConfigView:
        """Make a response the current view. If its rules cannot be read, nothing changes."""
        if response.unchanged:
            view = msgspec.structs.replace(
                self._view, revision=response.revision, rollout=response.rollout
            )
        else:
            view = _view_of(response)
        stamp = response.header.cluster_id if response.header else 0, response.policy_stamp
        if stamp == self._rules_stamp:
            view = msgspec.structs.replace(view, rules=self._view.rules)
        elif self._with_rules:
            rules = await read_rules(self._transport, self._reporter.prefixes, seconds)
            view = msgspec.structs.replace(view, rules=rules)
            self._rules_stamp = stamp
        self._view, self._digest = view, response.digest
        return view

    async def _watch(self) -> None:
        """Wait until a key under any prefix changes, or it is time to probe for views again."""
        errors: list[KvError] = []
        # A new signal, because the watchers of the previous wait may still set theirs.
        changed = self._changed = self._transport.signal()

        async def follow(watcher: ResumingWatch, _: Rest) -> None:
            try:
                await first_event(watcher)
            except KvError as error:
                errors.append(error)
            changed.set()

        with contextlib.ExitStack() as stack:
            for prefix in self._reporter.prefixes:
                start, end = range_of(prefix)
                request = t.WatchCreateRequest(start, end, start_revision=self._view.revision + 1)
                watcher = ResumingWatch(self._transport, request, status=self._status, cluster_id=0)
                stack.callback(self._transport.start(partial(follow, watcher)))
                stack.callback(watcher.close)
            if not self._closed:
                await changed.wait(PROBE_SECONDS)
        if errors:
            raise errors[0]


def _view_of(response: t.ConfigViewResponse) -> ConfigView:
    secrets = {
        layer.prefix + item.key: item.value
        for layer in response.layers
        for item in layer.items
        if item.secret
    }
    hints = tuple({it.key: it.hint for it in layer.items if it.hint} for layer in response.layers)
    return ConfigView(
        response.revision,
        tuple({item.key: item.value for item in layer.items} for layer in response.layers),
        response.rollout,
        tuple(response.violations),
        frozenset(secrets),
        tuple(secrets.values()),
        response.header.cluster_id if response.header else 0,
        hints=hints if any(hints) else (),
    )


async def _read_keys(transport: Failover[Any], prefixes: Sequence[bytes]) -> ConfigView:
    """Read the stable values with plain ranges at one revision."""
    revision = cluster_id = 0
    layers = []
    for prefix in prefixes:
        pages = Pages(transport, *range_of(prefix), revision)
        items = [
            item for item in await pages.all() if not item.key_bytes.startswith(t.SYSTEM_PREFIX)
        ]
        layers.append({item.key_bytes[len(prefix) :]: item.value for item in items})
        revision, cluster_id = pages.revision, pages.cluster_id
    return ConfigView(revision, tuple(layers), cluster_id=cluster_id)
