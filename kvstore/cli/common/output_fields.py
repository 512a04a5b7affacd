"""``--write-out=fields``: one ``"Name" : value`` per line, with etcdctl's field names."""

from collections.abc import Iterable, Mapping

import kvstore.types as t
from kvstore.util.quoting import quoted

Lines = Iterable[str]


def write(response: t.Record, *, as_hex: bool) -> None:
    """Print a response. For types with no fields of their own, print only the header."""
    for line in _lines(response, as_hex=as_hex):
        print(line)


def write_endpoint(
    url: str, response: t.StatusResponse | t.HashKVResponse, *, as_hex: bool
) -> None:
    """Print one endpoint's status or hash."""
    endpoint = f'"Endpoint" : {quoted(url.encode())}'
    lines = [*_header(response.header, as_hex=as_hex)]
    if isinstance(response, t.HashKVResponse):
        lines += [
            endpoint,
            f'"Hash" : {response.hash}',
            f'"HashRevision" : {response.hash_revision}',
        ]
    else:
        lines += [*_status(response, endpoint)]
    print(*lines, "", sep="\n")


def _status(response: t.StatusResponse, endpoint: str) -> Lines:
    yield f'"Version" : {quoted(response.version.encode())}'
    yield f'"StorageVersion" : {quoted(response.storageVersion.encode())}'
    yield f'"DBSize" : {response.dbSize}'
    yield f'"DBSizeInUse" : {response.dbSizeInUse}'
    yield f'"DBSizeQuota" : {response.dbSizeQuota}'
    yield f'"Leader" : {response.leader}'
    yield f'"IsLearner" : {_boolean(response.isLearner)}'
    if response.isReplica:
        yield '"IsReplica" : true'
    yield f'"RaftIndex" : {response.raftIndex}'
    yield f'"RaftAppliedIndex" : {response.raftAppliedIndex}'
    yield f'"Errors" : [{" ".join(response.errors)}]'
    yield endpoint
    downgrade = response.downgradeInfo or t.DowngradeInfo()
    yield f'"DowngradeTargetVersion" : {quoted(downgrade.targetVersion.encode())}'
    yield f'"DowngradeEnabled" : {_boolean(downgrade.enabled)}'


def _header(header: t.ResponseHeader | None, *, as_hex: bool) -> Lines:
    header = header or t.ResponseHeader()
    yield f'"ClusterID" : {_id(header.cluster_id, as_hex)}'
    yield f'"MemberID" : {_id(header.member_id, as_hex)}'
    if header.revision > 0:
        yield f'"Revision" : {header.revision}'
    yield f'"RaftTerm" : {header.raft_term}'


def _lines(response: t.Record, *, as_hex: bool) -> Lines:
    yield from _header(getattr(response, "header", None), as_hex=as_hex)
    match response:
        case t.PutResponse() if response.prev_kv is not None:
            yield from _pair("Prev", response.prev_kv, as_hex)
        case t.RangeResponse():
            for pair in response.kvs:
                yield from _pair("", pair, as_hex)
            yield f'"More" : {_boolean(response.more)}'
            yield f'"Count" : {response.count}'
        case t.DeleteRangeResponse():
            yield f'"Deleted" : {response.deleted}'
            for pair in response.prev_kvs:
                yield from _pair("Prev", pair, as_hex)
        case t.TxnResponse():
            yield f'"Succeeded" : {_boolean(response.succeeded)}'
            for each in response.responses:
                inner = each.response_range or each.response_put or each.response_delete_range
                if inner is not None:
                    yield from _lines(inner, as_hex=as_hex)
        case t.WatchResponse():
            for event in response.events:
                yield f'"Type" : {t.EventType(event.type).name}'
                if event.prev_kv is not None:
                    yield from _pair("Prev", event.prev_kv, as_hex)
                yield from _pair("", event.kv, as_hex)
        case t.LeaseGrantResponse() | t.LeaseKeepAliveResponse():
            yield f'"ID" : {_lease(response.ID, as_hex)}'
            yield f'"TTL" : {response.TTL}'
        case t.LeaseTimeToLiveResponse():
            yield f'"ID" : {_lease(response.ID, as_hex)}'
            yield f'"TTL" : {response.TTL}'
            yield f'"GrantedTTL" : {response.grantedTTL}'
            for key in response.keys:
                yield f'"Key" : {quoted(key)}'
        case t.LeaseLeasesResponse():
            for lease in response.leases:
                yield f'"ID" : {_lease(lease.ID, as_hex)}'
        case t.MemberListResponse():
            for member in response.members:
                yield f'"ID" : {_id(member.ID, as_hex)}'
                yield f'"Name" : {quoted(member.name.encode())}'
                yield from (f'"PeerURL" : {quoted(url.encode())}' for url in member.peerURLs)
                yield from (f'"ClientURL" : {quoted(url.encode())}' for url in member.clientURLs)
                yield f'"IsLearner" : {_boolean(member.isLearner)}'
                if member.isReplica:
                    yield '"IsReplica" : true'
                yield ""
        case t.AlarmResponse():
            names: Mapping[int, str] = {alarm.value: alarm.name for alarm in t.AlarmType}
            for active in response.alarms:
                yield f'"MemberID" : {_id(active.memberID, as_hex)}'
                yield f'"AlarmType" : {names.get(active.alarm, active.alarm)}'
                yield ""
        case t.AuthRoleGetResponse():
            for permission in response.perm:
                yield f'"PermType" :  {t.PermissionType(permission.permType).name}'
                yield f'"Key" : {quoted(permission.key)}'
                yield f'"RangeEnd" : {quoted(permission.range_end)}'
                if permission.admin:
                    yield '"Admin" : true'
        case t.AuthRoleListResponse():
            yield " ".join(['"Roles" :', *(quoted(role.encode()) for role in response.roles)])


def _pair(prefix: str, pair: t.KeyValue | None, as_hex: bool) -> Lines:
    pair = pair or t.KeyValue(b"", 0, 0, 0, b"", 0)
    yield f'"{prefix}Key" : {quoted(pair.key)}'
    yield f'"{prefix}CreateRevision" : {pair.create_revision}'
    yield f'"{prefix}ModRevision" : {pair.mod_revision}'
    yield f'"{prefix}Version" : {pair.version}'
    yield f'"{prefix}Value" : {quoted(pair.value)}'
    yield f'"{prefix}Lease" : {_lease(pair.lease, as_hex)}'


def _id(number: int, as_hex: bool) -> str:
    return f"{number:x}" if as_hex else str(number)


def _lease(number: int, as_hex: bool) -> str:
    return f"{number:016x}" if as_hex else str(number)


def _boolean(value: bool) -> str:
    return str(value).lower()
