"""Helpers that set policies and make writes that they check."""

from typing import Any

import pytest

from kvstore import types as t
from kvstore.errors import KvError
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from tests.support.host import Host


async def set_policy(
    host: Host, policy: t.Policy, caller: CallContext = ANONYMOUS_CALLER, **options: bool
) -> t.PolicySetResponse:
    return await host.call("policy_set", t.PolicySetRequest(policy, **options), caller)


async def rejection(
    host: Host, method: str, request: Any, caller: CallContext = ANONYMOUS_CALLER
) -> KvError:
    with pytest.raises(KvError) as raised:
        await host.call(method, request, caller)
    return raised.value


def put_op(key: bytes, value: bytes, lease: int = 0) -> t.RequestOp:
    return t.RequestOp(request_put=t.PutRequest(key, value, lease))
