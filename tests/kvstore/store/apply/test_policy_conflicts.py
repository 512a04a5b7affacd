"""A policy change applies only to the policies that it was planned on."""

import pytest

from kvstore import types as t
from kvstore.errors import ErrorKind, KvError
from kvstore.store.apply.policy_conflicts import FORMAT_WITH_POLICY_CONFLICTS, basis_digest
from kvstore.store.commands import ClusterVersion, WriteMetadata
from kvstore.store.mvcc.policies import PolicyTable
from tests.kvstore.store.apply.support import Rig

OWN = t.Policy(prefix=b"a/b/", secret=True)


@pytest.mark.parametrize("state_format", [4, FORMAT_WITH_POLICY_CONFLICTS])
@pytest.mark.parametrize("prefix", [b"a/", b"a/b/", b"a/b/c/", b"other/"])
@pytest.mark.parametrize("change", [t.PolicySetRequest(OWN), t.PolicyDeleteRequest(OWN.prefix)])
def test_change_of_the_own_or_enclosing_policy_conflicts(
    state_format: int, prefix: bytes, change: t.PolicySetRequest | t.PolicyDeleteRequest
) -> None:
    rig = Rig()
    rig.run(ClusterVersion("3.6.0", state_format))
    rig.ask(t.PolicySetRequest(t.Policy(prefix=OWN.prefix)))
    metadata = WriteMetadata(basis_digest(rig.machine.policies, OWN.prefix))
    rig.ask(t.PolicySetRequest(t.Policy(prefix=prefix, keep_versions=5)))
    current = rig.machine.policies.get(OWN.prefix)
    response = rig.ask(change, metadata=metadata)
    if state_format >= FORMAT_WITH_POLICY_CONFLICTS and OWN.prefix.startswith(prefix):
        assert isinstance(response, KvError)
        assert ErrorKind.POLICY_CHANGED.matches(response)
        assert rig.machine.policies.get(OWN.prefix) == current
    else:
        assert isinstance(response, t.PolicySetResponse | t.PolicyDeleteResponse)
        assert (response.policy_revision, response.previous) == (3, current)


def test_digest_is_stable_and_covers_every_rule() -> None:
    def digest(policy: t.Policy) -> int:
        table = PolicyTable()
        table.put(policy, 0)
        return basis_digest(table, b"a/b/")

    assert digest(OWN) == -52352022554960459
    rules = {name: "x" if name in ("schema", "format") else 1 for name in t.POLICY_RULES}
    policies = [t.Policy(), *(t.Policy(**{name: value}) for name, value in rules.items())]  # type: ignore[arg-type]
    assert len(set(map(digest, policies))) == len(policies)
