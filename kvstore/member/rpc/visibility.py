"""The layers of readers and instances, and the parts of rollouts, that a caller may learn about."""

import hashlib
from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from kvstore.store.auth.authorize import read_coverage, write_coverage
from kvstore.store.auth.identity import Identity
from kvstore.store.auth.store import AuthStore
from kvstore.store.mvcc.keyrange import prefix_area, prefix_end
from kvstore.types import SKIPPED_FORBIDDEN, ConfigReader, InstanceReport, Rollout
from kvstore.types.definitions import definition_key
from kvstore.types.redaction import without_details

HIDDEN: Final = "(hidden: it needs read permission on all prefixes involved)"
HIDDEN_LAYER: Final = b"(hidden)"


class Visibility:
    """Decides what one caller sees, given the keys that it may read and its teams."""

    def __init__(self, auth: AuthStore, identity: Identity) -> None:
        self._readable = read_coverage(auth, identity)
        self._writable = write_coverage(auth, identity)
        self._name = identity.name
        team = auth.team_of_user(identity.user) if auth.enabled else ""
        self._teams = (team, *auth.access(identity.user).teams) if team else ()

    def concerns(self, user: str, layers: Iterable[bytes]) -> bool:
        """Return whether a user's instance or reader is the caller's business.

        A team sees its own, and those of a layer that it owns or may write. Reading a shared layer
        is not enough. A caller without a team sees them all.
        """
        if not self._teams or user == self._name or user.startswith(self._teams):
            return True
        return any(
            self._writable.within(prefix_area(each))
            or each.partition(b"/")[2].decode(errors="replace").startswith(self._teams)
            for each in layers
        )

    def lists(self, prefix: bytes, layers: Iterable[bytes]) -> bool:
        """Return whether the caller may read any key that is under a prefix and in a layer."""
        return any(
            self._shows(max(prefix, layer, key=len))
            for layer in layers
            if layer.startswith(prefix) or prefix.startswith(layer)
        )

    def may_read(self, layers: Iterable[bytes]) -> bool:
        """Return whether the caller may read all keys of some layers."""
        return all(self._readable.covers(each or b"\0", prefix_end(each)) for each in layers)

    def skipped(self, prefix: bytes, *, hides: bool = False) -> list[str]:
        """Return the ``skipped`` field of a list of what the caller may see under a prefix."""
        return [] if self.may_read([prefix]) and not hides else [SKIPPED_FORBIDDEN]

    def reader_layers(self, layers: Iterable[bytes]) -> list[bytes]:
        """Hide each layer of which the caller may read nothing."""
        return [each if self._shows(each) else HIDDEN_LAYER for each in layers]

    def reader(self, reader: ConfigReader) -> ConfigReader:
        """Return a copy without the layers and the service that the caller may not read."""
        is_hidden = reader.service and not self._readable.covers_key(definition_key(reader.service))
        return replace(
            reader,
            prefixes=self.reader_layers(reader.prefixes),
            optional=self.reader_layers(reader.optional),
            service=HIDDEN_LAYER.decode() if is_hidden else reader.service,
        )

    def instance_layers(self, layers: Iterable[bytes]) -> list[bytes]:
        """Hide the same layers, but keep them distinct, because rollouts group by them."""
        return [
            each if self._shows(each) else b"(hidden %b)" % _short_hash(each) for each in layers
        ]

    def rollout(self, stored: Rollout) -> Rollout:
        """Return a copy with only the readable changes, and no text that may quote the others."""
        rollout = replace(stored)
        rollout.changes = [each for each in rollout.changes if self._readable.covers(each.key)]
        may_have_more = rollout.omitted_changes and not self.may_read([rollout.prefix])
        if may_have_more or len(rollout.changes) < len(stored.changes):
            rollout.reason, rollout.unjudged = rollout.reason and HIDDEN, ""
            rollout.waiting, rollout.exposed = "", []
        if not self.concerns(rollout.user, [it.key for it in stored.changes] or [stored.prefix]):
            # These name the instances of every team that reads a shared layer.
            rollout.reason, rollout.unjudged, rollout.waiting = rollout.reason and HIDDEN, "", ""
            rollout.canaries, rollout.exited, rollout.exposed = [], [], []
            if rollout.rejection and not self.concerns(
                rollout.rejection.user, rollout.rejection.prefixes
            ):
                rollout.rejection = None
        if (rejection := rollout.rejection) and not self.may_read(rejection.prefixes):
            rollout.rejection = self.limited_report(rejection)
        return rollout

    def limited_report(self, report: InstanceReport) -> InstanceReport:
        """Return a report without the text that may quote the layers of its instance."""
        return replace(
            report,
            error=without_details(report.error, HIDDEN),
            unready=without_details(report.unready, HIDDEN),
            prefixes=self.instance_layers(report.prefixes),
            kept_files=[],
            file_access=None,
        )

    def _shows(self, prefix: bytes) -> bool:
        return bool(self._readable.within(prefix_area(prefix)))


def _short_hash(prefix: bytes) -> bytes:
    return hashlib.blake2b(prefix, digest_size=4).hexdigest().encode()
