"""Individual membership changes, and the conditions under which they are rejected."""

import asyncio
from typing import Any

import msgspec
import pytest

from kvstore import types as t
from kvstore.errors import ConfigError, ErrorKind, KvError, UnknownOutcomeError
from kvstore.member.node.membership.reconciler import MembershipReconciler
from kvstore.member.node.startup.join import ClusterView
from kvstore.member.node.startup.replacement_listener import ReplacementListener
from kvstore.member.rpc.context import ANONYMOUS_CALLER, CallContext
from kvstore.store.commands import Kind, MembershipAction, MembershipChange
from raft.node import RaftNode
from raft.types import Configuration, NodeId
from tests.support.cluster import Cluster
from tests.support.host import Host
from tests.support.memory_disk import MemoryDisk
from tests.support.memory_network import MemoryNetwork
from tests.support.operator import HEALTHY_SECONDS, Operator
from tests.support.scenario import run_scenario, scenario


async def add(via: Host, new: Host, *, learner: bool = False) -> t.MemberAddResponse:
    urls = list(new.config.initial_advertise_peer_urls)
    response: t.MemberAddResponse = await via.call("member_add", t.MemberAddRequest(urls, learner))
    return response


async def error_of(host: Host, method: str, request: Any) -> KvError:
    with pytest.raises(KvError) as error:
        await host.call(method, request)
    return error.value


@scenario(1, 2)
async def test_added_voter_joins(cluster: Cluster) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    leader = await cluster.wait_leader()
    await leader.put(b"k", b"v")
    follower = (await cluster.followers())[0]
    new = cluster.new_host()
    response = await add(follower, new)
    assert response.header is not None
    assert response.header.revision == 0
    assert len(response.members) == 4
    assert response.member in response.members
    assert response.member is not None
    assert (response.member.name, response.member.clientURLs) == ("", ())
    await new.join()
    await cluster.wait(new.node.ready.is_set)
    assert await new.get(b"k") == b"v"
    await cluster.wait_equal()
    listed = await leader.call("member_list", t.MemberListRequest())
    assert sorted(member.name for member in listed.members) == ["m0", "m1", "m2", "m3"]
    configuration = new.node.driver.raft.configuration
    assert new.member_id in configuration.voters
    assert len(configuration.voters) == 4


@scenario(1)
async def test_learner_serves_few_requests_until_promoted(cluster: Cluster) -> None:
    operator = Operator(cluster)
    await cluster[0].put(b"k", b"v")
    new = cluster.new_host()
    await operator.add(new, learner=True)
    await cluster.wait_equal()
    for method, request in (
        ("put", t.PutRequest(b"k", b"v")),
        ("range", t.RangeRequest(b"k")),
        ("lease_leases", t.LeaseLeasesRequest()),
        ("member_list", t.MemberListRequest()),
        ("member_remove", t.MemberRemoveRequest(cluster[0].member_id)),
    ):
        error = await error_of(new, method, request)
        assert error == ErrorKind.NOT_SUPPORTED_FOR_LEARNER.error(), method
    with pytest.raises(KvError, match="not supported for learner"):
        new.run(new.service.open_watch, ANONYMOUS_CALLER, lambda: None)
    assert await new.get(b"k", serializable=True) == b"v"
    status = await new.call("status", t.StatusRequest())
    assert status.isLearner
    assert new.member_id in new.node.driver.raft.configuration.learners
    await operator.promote(new)
    await cluster.wait(lambda: not new.node.view.is_learner)
    assert (
        sum(host.node.coordination.membership_changes.promotions_total for host in cluster.hosts)
        == 1
    )
    await new.put(b"k", b"voting")
    assert await new.get(b"k") == b"voting"


@scenario(1)
async def test_learner_does_not_vote_and_a_second_is_rejected(cluster: Cluster) -> None:
    learner, another = cluster.new_host(), cluster.new_host()
    await Operator(cluster).add(learner, learner=True)
    with pytest.raises(KvError) as error:
        await add(cluster[0], another, learner=True)
    assert error.value == ErrorKind.TOO_MANY_LEARNERS.error()
    cluster.hosts.remove(another)
    leader = await cluster.wait_leader()
    others = [host for host in cluster.hosts if host not in (learner, leader)]
    for voter in others:
        voter.crash()
    await cluster.wait(lambda: cluster.leader() is None)
    await asyncio.sleep(10.0)
    assert cluster.leader() is None, "two of three voters are down, and the learner has no vote"
    for voter in others:
        await voter.start()
    await cluster.wait_equal()


@scenario(1, 2)
async def test_concurrent_additions_do_not_undo_each_other(cluster: Cluster) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    olds = list(cluster.hosts)
    news = [cluster.new_host(), cluster.new_host()]
    results = await asyncio.gather(
        *(add(olds[place], new) for place, new in enumerate(news)), return_exceptions=True
    )
    # The second addition waits until the first new member has started; two unstarted members would
    # endanger the quorum.
    for new, result in zip(news, results, strict=True):
        if isinstance(result, BaseException):
            cluster.hosts.remove(new)
        else:
            await new.join()
            await cluster.wait(new.node.ready.is_set)
    assert len(cluster.hosts) >= 4
    await cluster.wait_equal()
    target = Configuration(tuple(sorted(NodeId(host.member_id) for host in cluster.hosts)))
    assert cluster[0].node.driver.raft.configuration == target


@scenario(1, 2)
async def test_removed_leader_is_succeeded_immediately(cluster: Cluster) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    leader = await cluster.wait_leader()
    response = await leader.call("member_remove", t.MemberRemoveRequest(leader.member_id))
    assert len(response.members) == 2
    began = cluster.loop.now
    await cluster.retire(leader)
    await cluster.wait_leader()
    assert cluster.loop.now - began < 1.0, "leadership was transferred without a timeout"
    await cluster[0].put(b"k", b"v")
    await cluster.wait_equal()


@scenario(1, 2, 3, size=2)
async def test_departing_leader_stays_until_its_removal_commits(
    cluster: Cluster,
) -> None:
    """Until then the other member cannot win an election: it needs both votes, and its log is
    shorter.
    """
    await asyncio.sleep(HEALTHY_SECONDS)
    leader = await cluster.wait_leader()
    rest = next(host for host in cluster.hosts if host is not leader)
    left = leader.member_id
    responded = leader.begin("member_remove", t.MemberRemoveRequest(left))
    responded.add_done_callback(asyncio.Future.exception)
    await cluster.wait(lambda: left in leader.machine.roster.removed)
    rest.crash()
    await cluster.wait(lambda: left not in leader.node.driver.raft.configuration.voters)
    await asyncio.sleep(5.0)
    if cluster.seed % 2:
        leader.crash()
        await leader.start()
    await rest.start()
    await cluster.retire(leader)
    await cluster.wait(lambda: rest.leads)
    assert rest.node.driver.raft.configuration.voters == (rest.member_id,)
    await rest.put(b"k", b"v")


@scenario(1, 2, size=2)
async def test_restarted_removed_member_stays_until_the_configuration_commits(
    cluster: Cluster,
) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    leader = await cluster.wait_leader()
    removed = (await cluster.followers())[0]
    gone = removed.member_id
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(MembershipReconciler, "_reconcile", lambda _: None)
        change = MembershipChange(
            leader.machine.roster.version, MembershipAction.REMOVE, gone, [], is_learner=False
        )
        await leader.run(
            leader.node.replication.internal_proposals.propose, Kind.MEMBERSHIP, change
        )
        removed.crash()
        await removed.start()
        await asyncio.sleep(10.0)
        assert removed.up, "without it nothing can be committed"
        await leader.put(b"k", b"v")
    await cluster.retire(removed)
    await leader.put(b"k", b"alone")


@scenario(1, 2, 3)
async def test_member_removed_while_down_finds_out(cluster: Cluster) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    leader = await cluster.wait_leader()
    lost = (await cluster.followers())[cluster.seed % 2]
    lost.crash()
    await cluster.wait(lambda: not leader.node.network.is_up(lost.known_id))
    await leader.call("member_remove", t.MemberRemoveRequest(lost.known_id))
    await lost.start()
    await cluster.retire(lost)
    await leader.put(b"k", b"v")
    await cluster.wait_equal()


@scenario(1)
async def test_member_that_lost_its_data_is_replaced_at_its_old_urls(cluster: Cluster) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    operator = Operator(cluster)
    lost = (await cluster.followers())[0]
    old_id = lost.member_id
    lost.crash()
    lost.disk = MemoryDisk()
    lost.config = msgspec.structs.replace(lost.config, initial_cluster_state="existing")
    with pytest.raises(ConfigError, match=f"kvstore member replace {lost.config.name}"):
        await lost.join()
    leader = await cluster.wait_leader()
    await leader.call("member_remove", t.MemberRemoveRequest(old_id))
    with pytest.raises(ConfigError, match=f"kvstore member add {lost.config.name} --peer-urls="):
        await lost.join()
    await operator.add(lost, learner=True)
    await operator.promote(lost)
    assert lost.member_id != old_id
    await cluster.wait_equal()


@scenario(1)
async def test_successor_does_not_dial_its_own_urls(
    cluster: Cluster,
) -> None:
    """It starts with the initial members, one of which has the same URLs."""
    await asyncio.sleep(HEALTHY_SECONDS)
    lost = (await cluster.followers())[0]
    old_id, urls = lost.member_id, lost.config.initial_advertise_peer_urls
    lost.crash()
    lost.disk = MemoryDisk()
    lost.config = msgspec.structs.replace(lost.config, initial_cluster_state="existing")
    leader = await cluster.wait_leader()
    await cluster.wait(lambda: not leader.node.network.is_up(old_id))
    await leader.call("member_remove", t.MemberRemoveRequest(old_id))
    await add(leader, lost, learner=True)
    calls: list[tuple[int, dict[int, tuple[str, ...]]]] = []
    set_peers = MemoryNetwork.set_peers

    def spy(network: MemoryNetwork, peers: dict[int, tuple[str, ...]]) -> None:
        calls.append((network._member_id, peers))
        set_peers(network, peers)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(MemoryNetwork, "set_peers", spy)
        await lost.join()
        await cluster.wait(lost.node.ready.is_set)
    peer_sets = [peers for member, peers in calls if member == lost.member_id]
    begin = peer_sets[0]
    assert begin[old_id] == ()
    assert begin[leader.member_id] == leader.config.initial_advertise_peer_urls
    assert not any(url in own for peers in peer_sets for own in peers.values() for url in urls)


@scenario(1, strict_reconfig_check=False)
async def test_two_pending_changes_use_a_joint_configuration(
    cluster: Cluster,
) -> None:
    """A new leader finds this state if its predecessor had no time to carry out the changes."""
    leader = await cluster.wait_leader()
    raft = leader.node.driver.raft
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(MembershipReconciler, "_reconcile", lambda _: None)
        for number in (1, 2):
            version = leader.machine.roster.version
            urls = [f"http://x{number}:2380"]
            change = MembershipChange(version, MembershipAction.ADD, number, urls)
            await leader.run(
                leader.node.replication.internal_proposals.propose, Kind.MEMBERSHIP, change
            )
        assert len(leader.machine.roster.members) == 5
        assert len(raft.configuration.voters) == 3
    joint: list[bool] = []
    step = RaftNode.step

    def spy(node: RaftNode, event: Any) -> None:
        step(node, event)
        joint.append(bool(raft.configuration.voters_outgoing))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(RaftNode, "step", spy)
        await cluster.wait(lambda: len(raft.configuration.voters) == 5)
        await cluster.wait(lambda: raft.configuration_is_committed)
    assert True in joint
    await leader.put(b"k", b"v")


@scenario(1)
async def test_change_that_would_lose_the_quorum_is_rejected(cluster: Cluster) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    leader = await cluster.wait_leader()
    one, other = await cluster.followers()
    one.crash()
    await cluster.wait(lambda: not leader.node.network.is_up(one.known_id))
    urls = ["http://m9:2380"]
    unhealthy = ErrorKind.UNHEALTHY.error()
    assert await error_of(other, "member_add", t.MemberAddRequest(urls)) == unhealthy
    removal = t.MemberRemoveRequest(other.member_id)
    assert await error_of(other, "member_remove", removal) == unhealthy
    await one.start()
    await asyncio.sleep(HEALTHY_SECONDS)
    await leader.call("member_add", t.MemberAddRequest(urls))
    (unstarted,) = [row.ID for row in leader.machine.roster.listed() if not row.name]
    await leader.call("member_remove", t.MemberRemoveRequest(unstarted))
    assert len(leader.machine.roster.members) == 3


@scenario(1, size=5)
async def test_voter_is_added_with_one_of_five_down(cluster: Cluster) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    leader = await cluster.wait_leader()
    (await cluster.followers())[0].crash()
    added = await leader.call("member_add", t.MemberAddRequest(["http://m9:2380"]))
    assert len(added.members) == 6
    await leader.put(b"k", b"v")


@scenario(1, size=2)
async def test_additions_are_limited_by_the_started_voters(cluster: Cluster) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    leader = await cluster.wait_leader()
    await leader.call("member_add", t.MemberAddRequest(["http://m9:2380"]))
    too_few = ErrorKind.MEMBER_NOT_ENOUGH_STARTED.error()
    more = t.MemberAddRequest(["http://m10:2380"])
    assert await error_of(leader, "member_add", more) == too_few
    (unstarted,) = [row.ID for row in leader.machine.roster.listed() if not row.name]
    one = (await cluster.followers())[0]
    # Only one of the remaining two would be running, which is not a majority.
    removal = t.MemberRemoveRequest(one.member_id)
    assert await error_of(leader, "member_remove", removal) == too_few
    await leader.call("member_remove", t.MemberRemoveRequest(unstarted))


@scenario(1)
async def test_invalid_requests_are_rejected(cluster: Cluster) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    leader = await cluster.wait_leader()
    other = (await cluster.followers())[0]
    taken = list(leader.config.initial_advertise_peer_urls)
    free = ["http://m9:2380"]
    own = other.member_id
    for method, request, kind in (
        ("member_add", t.MemberAddRequest([]), ErrorKind.MEMBER_BAD_URLS),
        ("member_add", t.MemberAddRequest(["nonsense"]), ErrorKind.MEMBER_BAD_URLS),
        ("member_add", t.MemberAddRequest(taken), ErrorKind.PEER_URL_EXIST),
        ("member_add", t.MemberAddRequest(taken, isLearner=True), ErrorKind.PEER_URL_EXIST),
        ("member_remove", t.MemberRemoveRequest(12345), ErrorKind.MEMBER_NOT_FOUND),
        ("member_promote", t.MemberPromoteRequest(12345), ErrorKind.MEMBER_NOT_FOUND),
        ("member_promote", t.MemberPromoteRequest(own), ErrorKind.MEMBER_NOT_LEARNER),
        ("member_update", t.MemberUpdateRequest(own, ["bad"]), ErrorKind.MEMBER_BAD_URLS),
        ("member_update", t.MemberUpdateRequest(own, []), ErrorKind.MEMBER_BAD_URLS),
        ("member_update", t.MemberUpdateRequest(own, taken), ErrorKind.PEER_URL_EXIST),
        ("member_update", t.MemberUpdateRequest(12345, free), ErrorKind.MEMBER_NOT_FOUND),
    ):
        assert await error_of(other, method, request) == kind.error(), (method, request)
    assert leader.machine.roster.version == 0


@scenario(1)
async def test_lagging_learner_is_not_promoted(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    new = cluster.new_host()
    cluster.hosts.remove(new)
    member = (await add(leader, new, learner=True)).member
    assert member is not None
    request = t.MemberPromoteRequest(member.ID)
    assert await error_of(leader, "member_promote", request) == ErrorKind.LEARNER_NOT_READY.error()
    changes = leader.node.coordination.membership_changes
    assert changes.rejected_promotions == {ErrorKind.LEARNER_NOT_READY.error().message: 1}
    assert changes.promotions_total == 0
    await leader.call("member_remove", t.MemberRemoveRequest(member.ID))


@scenario(1)
async def test_readding_urls_within_a_second_does_not_reuse_the_id(
    cluster: Cluster,
) -> None:
    leader = await cluster.wait_leader()
    new = cluster.new_host()
    cluster.hosts.remove(new)
    await asyncio.sleep(1.05 - cluster.loop.now % 1)
    member = (await add(leader, new, learner=True)).member
    assert member is not None
    await leader.call("member_remove", t.MemberRemoveRequest(member.ID))
    urls = list(member.peerURLs)
    again = await error_of(leader, "member_add", t.MemberAddRequest(urls, isLearner=True))
    assert again == ErrorKind.MEMBER_NOT_FOUND.error()
    await asyncio.sleep(1.0)
    newer = (await add(leader, new, learner=True)).member
    assert newer is not None
    assert newer.ID != member.ID


@scenario(1)
async def test_updated_member_is_dialed_at_its_new_urls(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    mover = (await cluster.followers())[0]
    urls = ("http://elsewhere:1",)
    request = t.MemberUpdateRequest(mover.member_id, list(urls))
    response = await mover.call("member_update", request)
    assert {row.ID: row.peerURLs for row in response.members}[mover.member_id] == urls
    network: Any = leader.node.network
    await cluster.wait(lambda: network._peers[mover.member_id] == urls)


@scenario(1, size=1)
async def test_cluster_grows_from_one_to_two_and_back(cluster: Cluster) -> None:
    (only,) = cluster.hosts
    removal = t.MemberRemoveRequest(only.member_id)
    too_few = ErrorKind.MEMBER_NOT_ENOUGH_STARTED.error()
    assert await error_of(only, "member_remove", removal) == too_few
    new = cluster.new_host()
    await add(only, new)
    await asyncio.sleep(10.0)
    assert cluster.leader() is None, "one of two is no majority"
    await new.join()
    await cluster.wait(new.node.ready.is_set)
    await new.put(b"k", b"v")
    await asyncio.sleep(HEALTHY_SECONDS)
    await new.call("member_remove", t.MemberRemoveRequest(new.member_id))
    await cluster.retire(new)
    assert await only.get(b"k") == b"v"


@scenario(1, 2)
async def test_leadership_moves_to_the_requested_member(cluster: Cluster) -> None:
    leader = await cluster.wait_leader()
    one, other = await cluster.followers()

    async def move(host: Host, target: int) -> KvError | None:
        responded: asyncio.Future[KvError | None] = cluster.loop.create_future()
        host.run(host.node.coordination.transfer.move, target, responded.set_result)
        return await responded

    assert await move(one, other.member_id) == ErrorKind.NOT_LEADER.error()
    assert await move(leader, 12345) == ErrorKind.BAD_LEADER_TRANSFEREE.error()
    assert await move(leader, leader.member_id) is None
    assert leader.leads
    assert await move(leader, one.member_id) is None
    assert one.leads
    other.crash()
    assert await move(one, other.known_id) == ErrorKind.TIMEOUT_LEADER_TRANSFER.error()
    assert one.leads
    await other.start()


def test_member_without_a_log_never_reports_a_removal() -> None:
    """Until the removal commits, the departing member may be needed for the majority."""
    view = ClusterView(1, 1, (), (), started=(), removed=(7,))
    network: Any = None
    assert not ReplacementListener(2, 0, view, network).was_removed(7)


ETCDCTL = CallContext(timeout_seconds=5.0)
"""etcdctl's default timeout equals the time for which a new link does not count as healthy."""


def addition(host: Host, *, learner: bool) -> t.MemberAddRequest:
    return t.MemberAddRequest(list(host.config.initial_advertise_peer_urls), learner)


async def check_unhealthy(
    host: Host, method: str, request: Any, caller: CallContext, within_seconds: float = 0.5
) -> None:
    began, members = host.cluster.loop.now, host.machine.roster.listed()
    with pytest.raises(KvError) as error:
        await host.call(method, request, caller)
    assert error.value == ErrorKind.UNHEALTHY.error()
    assert not isinstance(error.value, UnknownOutcomeError)
    assert host.cluster.loop.now - began < within_seconds
    assert host.machine.roster.listed() == members


@pytest.mark.parametrize("via", [0, 1], ids=["leader", "follower"])
def test_learner_is_added_and_promoted_right_after_a_voter(via: int) -> None:
    async def work(cluster: Cluster) -> None:
        await Operator(cluster).add(cluster.new_host())
        began, learner = cluster.loop.now, cluster.new_host()
        await cluster[via].call("member_add", addition(learner, learner=True), ETCDCTL)
        assert cluster.loop.now - began < 1.0
        await Operator(cluster).join(learner)
        # The learner can apply its own entries before the leader has its acknowledgment.
        await asyncio.sleep(0.1)
        await cluster[via].call("member_promote", t.MemberPromoteRequest(learner.known_id), ETCDCTL)

    run_scenario(work, 1, size=1)


@pytest.mark.parametrize("via", [0, 1], ids=["leader", "follower"])
def test_change_that_cannot_wait_for_a_new_link_is_rejected_before_its_deadline(via: int) -> None:
    async def work(cluster: Cluster) -> None:
        await Operator(cluster).add(cluster.new_host())
        host, voter = cluster[via], t.MemberAddRequest(["http://new:2380"])
        hurried = CallContext(timeout_seconds=2.0)
        await check_unhealthy(host, "member_add", voter, hurried, 2.0)
        removal = t.MemberRemoveRequest(cluster[0].member_id)
        await check_unhealthy(host, "member_remove", removal, hurried, 2.0)
        # A caller with more time waits, and the rejected changes do not happen later.
        response = await host.call("member_add", voter, CallContext(timeout_seconds=30.0))
        assert len(response.members) == 3

    run_scenario(work, 1, size=1)


@scenario(1, size=1)
async def test_changes_are_rejected_promptly_until_the_second_voter_starts(
    cluster: Cluster,
) -> None:
    host, second = cluster[0], cluster.new_host()
    added = (await add(host, second)).member
    assert added is not None
    learner = t.MemberAddRequest(["http://new:2380"], isLearner=True)
    await check_unhealthy(host, "member_add", learner, ANONYMOUS_CALLER)
    await cluster.wait(lambda: host.node.driver.is_leaderless)
    for method, request in (
        ("member_add", learner),
        ("member_remove", t.MemberRemoveRequest(added.ID)),
        ("member_update", t.MemberUpdateRequest(added.ID, ["http://new:2380"])),
        ("member_promote", t.MemberPromoteRequest(added.ID)),
    ):
        await check_unhealthy(host, method, request, ANONYMOUS_CALLER)
    await Operator(cluster).join(second)


@pytest.mark.parametrize("via", [0, 1], ids=["leader", "follower"])
def test_etcdctl_waits_for_a_link_that_ages_before_its_deadline(via: int) -> None:
    async def work(cluster: Cluster) -> None:
        await Operator(cluster).add(cluster.new_host())
        await asyncio.sleep(0.5)
        voter = t.MemberAddRequest(["http://new:2380"])
        response = await cluster[via].call("member_add", voter, ETCDCTL)
        assert len(response.members) == 3

    run_scenario(work, 1, size=1)


@scenario(1)
async def test_etcdctl_removes_a_frozen_leader_across_the_election(cluster: Cluster) -> None:
    await asyncio.sleep(HEALTHY_SECONDS)
    leader, follower = await cluster.wait_leader(), (await cluster.followers())[0]
    leader.pause(10.0)
    response = await follower.call(
        "member_remove", t.MemberRemoveRequest(leader.member_id), ETCDCTL
    )
    assert leader.member_id not in [member.ID for member in response.members]
    assert len(response.members) == 2
