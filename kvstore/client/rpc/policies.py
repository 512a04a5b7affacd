"""The Policies service."""

from __future__ import annotations

from collections.abc import Sequence

import kvstore.types as t
from kvstore.client.base import ClientMethods, record
from kvstore.client.transport.json_codec import Data


class PolicyMethods(ClientMethods):
    """Methods for prefix policies. etcd and older versions raise ``KvError`` (NOT_FOUND)."""

    def policy_set(
        self, policy: t.Policy, *, force: bool = False, dry_run: bool = False
    ) -> t.PolicySetResponse:
        """Create or replace the policy of a prefix. This requires the root role.

        If existing values violate the policy, this raises ``KvError`` unless ``force`` is set.
        With ``dry_run``, the response only lists the violations.
        """
        request = t.PolicySetRequest(policy, force, dry_run)
        call = self._read if dry_run else self._write
        return call("/v3/policy/set", request, t.PolicySetResponse)

    def policy_delete(self, prefix: Data) -> t.PolicyDeleteResponse:
        """Delete the policy of exactly this prefix. This requires the root role."""
        request = record(t.PolicyDeleteRequest, prefix=prefix)
        return self._write("/v3/policy/delete", request, t.PolicyDeleteResponse)

    def policy_list(
        self, prefix: Data = "", *, exact: bool = False, serializable: bool = False
    ) -> t.PolicyListResponse:
        """List the policies that apply to any key under a prefix, or only the ``exact`` one."""
        request = record(t.PolicyListRequest, prefix=prefix, exact=exact, serializable=serializable)
        return self._read("/v3/policy/list", request, t.PolicyListResponse)

    def policy_validate(
        self,
        puts: Sequence[t.PutRequest] = (),
        deletes: Sequence[t.DeleteRangeRequest] = (),
        *,
        whole: bool = False,
    ) -> t.PolicyValidateResponse:
        """Check writes against the schemas without applying them.

        With ``whole``, also check the rules that span keys on the state that would result.
        """
        request = t.PolicyValidateRequest(list(puts), list(deletes), whole)
        return self._read("/v3/policy/validate", request, t.PolicyValidateResponse)
