"""The ``/v1/cluster`` and ``/v1/leases`` endpoints."""

import asyncio
from collections.abc import Iterable, Iterator
from typing import Any, Final

from kvstore.api.await_reply import response_to
from kvstore.api.response import HttpResponse, HttpStatusError
from kvstore.api.rest.errors import JSON_HEAD
from kvstore.api.rest.request import Parameters, RestRequest, bad_request, parse_lease
from kvstore.api.rest.serialize import json_response, listed, named_bytes
from kvstore.doctor.models import ClusterHealth
from kvstore.errors import Code, ErrorKind
from kvstore.rpc.context import CallContext
from kvstore.rpc.service import Service
from kvstore.types import (
    LeaseLeasesRequest,
    LeaseLeasesResponse,
    LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
    MemberListRequest,
    MemberListResponse,
    StatusRequest,
    StatusResponse,
)

CLUSTER_PATH: Final = "/v1/cluster"
HEALTH_PATH: Final = "/v1/cluster/health"
LEASES_PATH: Final = "/v1/leases"

LEASES_PARAMETERS: Final = {
    "limit": "return at most this many leases",
    "skip": "skip this many leases first",
    "ids": "return the remaining TTL and first keys of these leases (comma-separated IDs)",
}
IDS_MAX: Final = 200
"""Each ID costs a request to the leader."""
KEYS_SHOWN: Final = 3

_DENIED: Final = ErrorKind.PERMISSION_DENIED.error()


class RestClusterHandlers:
    """REST handlers for cluster status and leases."""

    def __init__(self, service: Service) -> None:
        self._service = service

    async def cluster(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """Return the member list and this member's status."""
        Parameters(request.query, {})
        service = self._service
        listed: MemberListResponse = await response_to(
            service.member_list, MemberListRequest(), caller
        )
        status: StatusResponse = await response_to(service.status, StatusRequest(), caller)
        body: dict[str, Any] = {
            "cluster_id": f"{service.cluster_id:x}",
            "members": [
                {
                    "id": f"{member.ID:x}",
                    "name": member.name,
                    "peer_urls": member.peerURLs,
                    "client_urls": member.clientURLs,
                    "is_learner": member.isLearner,
                    "is_replica": member.isReplica,
                    "is_leader": status.leader == member.ID,
                }
                for member in listed.members
            ],
            "answered_by": {
                "id": f"{service.member_id:x}",
                "version": status.version,
                "db_size_bytes": status.dbSize,
                "db_quota_bytes": status.dbSizeQuota,
                "raft_term": status.raftTerm,
                "raft_index": status.raftIndex,
                "raft_applied_index": status.raftAppliedIndex,
                "errors": status.errors,
            },
        }
        return json_response(body)

    async def health(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """Return the health of all members, with any problems and their fixes."""
        Parameters(request.query, {})
        # Call Status first so that the request appears in the audit log.
        await response_to(self._service.status, StatusRequest(), caller)
        health: ClusterHealth = await response_to(
            self._service.cluster_health, StatusRequest(), caller
        )
        return json_response(health)

    async def leases(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """List leases, soonest expiry first."""
        parameters = Parameters(request.query, LEASES_PARAMETERS)
        if "ids" in parameters:
            parameters.reject(("limit", "skip"), "ids")
            rows = await self._details(_ids(parameters.raw("ids")), caller)
            return _leases(len(rows), rows)
        limit, skip = parameters.number("limit", 0), parameters.number("skip", 0)
        response: LeaseLeasesResponse = await response_to(
            self._service.lease_leases, LeaseLeasesRequest(), caller
        )
        ids = [lease.ID for lease in response.leases]
        page = ids[skip : skip + limit if limit else None]
        return _leases(len(ids), map(_id, page))

    async def _details(self, ids: list[int], caller: CallContext) -> list[bytes]:
        """Return lease details, omitting expired leases and those with unreadable keys."""
        time_to_live = self._service.lease_time_to_live
        results: list[LeaseTimeToLiveResponse | BaseException] = await asyncio.gather(
            *(
                response_to(time_to_live, LeaseTimeToLiveRequest(lease, keys=True), caller)
                for lease in ids
            ),
            return_exceptions=True,
        )
        rows = []
        for lease in results:
            if isinstance(lease, BaseException):
                if lease != _DENIED:
                    raise lease
            elif lease.TTL >= 0:
                rows.append(_row(lease))
        return rows

    async def lease(self, request: RestRequest, caller: CallContext) -> HttpResponse:
        """Return a lease's remaining TTL and its keys."""
        Parameters(request.query, {})
        lease = parse_lease(request.path.encode("utf-8", "replace"), "the lease ID")
        response: LeaseTimeToLiveResponse = await response_to(
            self._service.lease_time_to_live, LeaseTimeToLiveRequest(lease, keys=True), caller
        )
        if response.TTL < 0:
            raise HttpStatusError(404, Code.NOT_FOUND, "there is no such lease")
        return _list_response(b'{%b,"keys":[' % _times(response), _keys(response.keys))


def _ids(text: bytes) -> list[int]:
    parts = text.split(b",")
    if len(parts) > IDS_MAX:
        raise bad_request(f"'ids' is limited to {IDS_MAX} leases")
    return [parse_lease(part, "each of 'ids'") for part in parts]


def _id(lease: int) -> bytes:
    """Format an ID as decimal and hex strings. JSON numbers lose precision; CLIs show hex."""
    return b'"id":"%d","hex":"0x%x"' % (lease, lease)


def _leases(count: int, rows: Iterable[bytes]) -> HttpResponse:
    return _list_response(b'{"count":%d,"leases":[' % count, (b"{%b}" % row for row in rows))


def _list_response(head: bytes, items: Iterable[bytes]) -> HttpResponse:
    return HttpResponse(b"", listed(head, items), 200, JSON_HEAD)


def _times(response: LeaseTimeToLiveResponse) -> bytes:
    return b'%b,"ttl_seconds":%d,"granted_seconds":%d' % (
        _id(response.ID),
        response.TTL,
        response.grantedTTL,
    )


def _row(response: LeaseTimeToLiveResponse) -> bytes:
    keys = b",".join(_keys(response.keys[:KEYS_SHOWN]))
    return b'%b,"key_count":%d,"keys":[%b]' % (_times(response), len(response.keys), keys)


def _keys(keys: Iterable[bytes]) -> Iterator[bytes]:
    return (b"{%b}" % named_bytes("key", key) for key in keys)
