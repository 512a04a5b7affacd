"""A client adds the members that replace the ones it lists, and no others."""

import pytest

from kvstore.client.transport.replacements import CANDIDATES_MAX, Replacements
from kvstore.types import Member, MemberListResponse, ResponseHeader

CLUSTER_ID = 7


def url(number: int) -> str:
    return f"https://n{number}:2379"


class Site:
    """Members 1 to 3, and a client that lists them."""

    def __init__(self) -> None:
        self.members: dict[int, Member] = {}
        self.listeners: dict[str, tuple[int, int]] = {}
        """The cluster and the member that respond at each URL."""
        self.asked: list[str] = []
        self.configured = [url(1), url(2), url(3)]
        self.client = Replacements()
        for number in (1, 2, 3):
            self.add(number)

    def add(self, number: int, *urls: str, is_learner: bool = False) -> None:
        urls = urls or (url(number),)
        self.members[number] = Member(number, clientURLs=urls, isLearner=is_learner)
        self.listeners |= dict.fromkeys(urls, (CLUSTER_ID, number))

    def remove(self, number: int) -> None:
        for each in self.members.pop(number).clientURLs:
            del self.listeners[each]

    async def check(self) -> tuple[str, ...]:
        await self.client.check(self.configured, [*self.client.urls, *self.configured], self._list)
        return self.client.urls

    async def _list(self, target: str) -> MemberListResponse | None:
        self.asked.append(target)
        if target not in self.listeners:
            return None
        cluster_id, member_id = self.listeners[target]
        header = ResponseHeader(cluster_id=cluster_id, member_id=member_id)
        return MemberListResponse(header, list(self.members.values()))


@pytest.fixture
async def site() -> Site:
    site = Site()
    assert await site.check() == ()
    return site


async def test_client_follows_the_replacement_of_every_member_and_warns(site, caplog):
    for old, new in ((1, 4), (2, 5), (3, 6), (4, 7)):
        site.remove(old)
        site.add(new)
        assert url(new) in await site.check()
    assert await site.check() == (url(5), url(6), url(7))
    assert len(caplog.messages) == 4
    assert f"out of date: the cluster no longer has {url(1)}; also using {url(4)}" in caplog.text


async def test_new_member_is_added_only_after_a_listed_one_is_removed(site):
    site.add(4)
    assert await site.check() == ()
    site.remove(1)
    assert await site.check() == (url(4),)


async def test_member_that_the_configuration_omits_is_not_added():
    site = Site()
    site.add(4)
    await site.check()
    site.remove(1)
    assert await site.check() == ()


async def test_replacement_at_the_same_address_changes_nothing(site, caplog):
    site.remove(1)
    await site.check()
    site.add(4, url(1))
    site.add(5)
    assert (await site.check(), caplog.messages) == ((), [])


async def test_updated_configuration_ends_the_use_of_learned_members(site):
    site.remove(1)
    site.add(4)
    await site.check()
    site.configured[0] = url(4)
    assert await site.check() == ()


async def test_learner_is_added_once_it_votes(site):
    site.remove(1)
    site.add(4, is_learner=True)
    assert await site.check() == ()
    site.add(4)
    assert await site.check() == (url(4),)


@pytest.mark.parametrize(
    "unsafe", ["http://n4:2379", "https://127.0.0.1:2379", "https://localhost:1", "unixs://n4:0"]
)
async def test_unsafe_url_is_never_contacted(site, unsafe):
    site.remove(1)
    site.add(4, unsafe, url(4))
    assert await site.check() == (url(4),)
    assert unsafe not in site.asked


@pytest.mark.parametrize("listener", [(CLUSTER_ID + 1, 4), (CLUSTER_ID, 2)])
async def test_url_that_leads_to_another_cluster_or_member_is_not_added(site, listener):
    site.remove(1)
    site.add(4)
    site.listeners[url(4)] = listener
    assert await site.check() == ()


async def test_learned_url_is_dropped_when_another_cluster_takes_it(site):
    site.remove(1)
    site.add(4)
    await site.check()
    site.listeners[url(4)] = (CLUSTER_ID + 1, 4)
    assert await site.check() == ()


@pytest.mark.parametrize("tunnels", [["https://proxy:1", "https://proxy:2"], [url(2), url(1)]])
async def test_client_behind_a_proxy_or_tunnel_learns_nothing(tunnels):
    site = Site()
    site.configured = tunnels
    site.listeners |= {tunnels[0]: (CLUSTER_ID, 3), tunnels[1]: (CLUSTER_ID, 3)}
    await site.check()
    site.remove(1)
    site.add(4)
    assert await site.check() == ()
    assert url(4) not in site.asked


async def test_number_of_learned_members_is_bounded(site):
    site.remove(1)
    for number in range(4, 40):
        site.add(number)
    assert len(await site.check()) == CANDIDATES_MAX
