"""The Upgrades service, which reports and raises the state format."""

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.node.membership.cluster_version import Support, VersionNegotiator
from kvstore.member.rpc.backend import Backend
from kvstore.member.rpc.context import CallContext, Reply


class UpgradeHandlers:
    """Handlers for the Upgrades service."""

    def __init__(self, backend: Backend, versions: VersionNegotiator) -> None:
        self._backend = backend
        self._versions = versions

    def upgrade(
        self, request: t.UpgradeRequest, caller: CallContext, reply: Reply[t.UpgradeResponse]
    ) -> None:
        """Report the state formats, and raise the cluster's if the request finalizes."""
        backend, versions = self._backend, self._versions

        def caught_up() -> None:
            backend.admit(request, caller, reply, admitted)

        def admitted(_: object) -> None:
            if request.current_only and not request.finalize:
                reply(t.UpgradeResponse(backend.header(), backend.machine.state_format))
            else:
                versions.survey(surveyed)

        def surveyed(support: Support) -> None:
            current, newest = backend.machine.state_format, max(support.formats.values())
            obstacles = support.obstacles(newest) if newest > current else []

            def respond(error: KvError | None) -> None:
                reply(error or t.UpgradeResponse(backend.header(), current, newest, obstacles))

            if request.finalize:
                versions.raise_format(newest, support, "to finalize the upgrade", respond)
            else:
                respond(None)

        backend.read(caller, reply, caught_up)
