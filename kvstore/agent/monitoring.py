"""The agent's ``/health`` and ``/metrics``, which need no token and so name no prefix."""

from typing import Final

from aiohttp import web

from kvstore.agent.config_url.keeper import CopyKeeper
from kvstore.agent.request import Call, Route, json_response
from kvstore.client.lowlevel import ClusterTracker
from kvstore.util.prometheus import Family, gauge, labels, render

_METRICS_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"


class MonitoringEndpoints:
    """Reports the state of the copies, and of the files with which the agent connects."""

    def __init__(self, keeper: CopyKeeper, tracker: ClusterTracker | None) -> None:
        self._tracker = tracker
        self._keeper = keeper
        self.routes = [
            Route("GET", "/health", self._health),
            Route("GET", "/metrics", self._metrics),
        ]

    async def _health(self, _: Call) -> web.Response:
        """Respond with 200 even during an outage, when services need the agent most."""
        status = self._keeper.status()
        return json_response(
            {
                "health": "true",
                "outage": status.is_outage,
                "copies": len(status.ages),
                "copy_age_seconds": max((age for age, _ in status.ages), default=0),
                "unreadable_documents": status.unreadable,
                "idle_copies": status.idle,
            }
        )

    async def _metrics(self, _: Call) -> web.Response:
        status = self._keeper.status()
        ages = {
            labels(refreshed=text): [age for age, known in status.ages if known == is_refreshed]
            for text, is_refreshed in (("true", True), ("false", False))
        }
        families = [
            Family(
                "kvstore_agent_copies",
                "gauge",
                "Copies of documents, by whether the agent keeps them current.",
                [(label, len(each)) for label, each in ages.items()],
            ),
            Family(
                "kvstore_agent_copy_age_seconds",
                "gauge",
                "The time since a member confirmed the oldest copy.",
                [(label, max(each, default=0)) for label, each in ages.items()],
            ),
            gauge(
                "kvstore_agent_unreadable_documents",
                "Documents that the members cannot build, and that are served from copies.",
                status.unreadable,
            ),
            gauge(
                "kvstore_agent_outage",
                "Whether no member served the last request.",
                status.is_outage,
            ),
            gauge(
                "kvstore_agent_rejected_files",
                "Whether a replaced certificate or other file is not in effect.",
                self._tracker is not None and self._tracker.has_rejected_file(),
            ),
        ]
        return web.Response(body=render(families).encode(), headers={"Content-Type": _METRICS_TYPE})
