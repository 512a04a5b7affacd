"""The RPCs that a document request makes as its caller."""

from collections.abc import Callable
from typing import Protocol, TypeAlias, TypeVar

from kvstore import types as t
from kvstore.member.rpc.context import CallContext, Reply

_Request = TypeVar("_Request")
_Response = TypeVar("_Response")
_Method: TypeAlias = Callable[[_Request, CallContext, Reply[_Response]], object]


class DocumentCalls(Protocol):
    """Part of ``RpcMethods``. The checks for consequences also look up its reads by name."""

    @property
    def prefix_state(self) -> _Method[t.PrefixStateRequest, t.PrefixStateResponse]:
        """Reads the keys and their hints."""

    @property
    def policy_list(self) -> _Method[t.PolicyListRequest, t.PolicyListResponse]:
        """Reads their policies."""

    @property
    def rollout_status(self) -> _Method[t.RolloutStatusRequest, t.RolloutStatusResponse]:
        """Reads the rollouts in progress."""

    @property
    def config_view(self) -> _Method[t.ConfigViewRequest, t.ConfigViewResponse]:
        """Reads the values of the merged document."""

    @property
    def policy_validate(self) -> _Method[t.PolicyValidateRequest, t.PolicyValidateResponse]:
        """Validates the changes."""

    @property
    def batch(self) -> _Method[t.BatchRequest, t.TxnResponse]:
        """Writes the changes."""

    @property
    def rollout_start(self) -> _Method[t.RolloutStartRequest, t.RolloutStartResponse]:
        """Rolls the changes out."""
