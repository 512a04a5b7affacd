"""Adding a replica through a server that does not know replicas."""

from unittest import mock

import pytest

import kvstore.types as t
from kvstore.client import Client
from kvstore.errors import ErrorKind, KvError


def test_learner_that_an_older_server_adds_instead_of_a_replica_is_removed():
    added = t.MemberAddResponse(member=t.Member(7, isLearner=True))
    with (
        Client(["http://127.0.0.1:1"]) as client,
        mock.patch.object(Client, "call", return_value=added) as write,
        pytest.raises(KvError) as raised,
    ):
        client.member_add(["http://new:2380"], replica=True)
    assert raised.value == ErrorKind.UPGRADE_REQUIRED.error()
    assert [call.args[1] for call in write.call_args_list] == [
        t.MemberAddRequest(["http://new:2380"], isLearner=True, isReplica=True),
        t.MemberRemoveRequest(7),
    ]
