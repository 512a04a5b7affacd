"""The rule that divides instances into groups, for both canaries and restart turns.

The instances of a service are one group, whatever their layers and command lines. That needs a
member to confirm that the reporter may register the service; see ``InstanceOwner``.

The group of any other instance is inferred, within its team: the instances that have the same
prefixes. An instance that shares its prefixes with no other may have a last layer for its host, so
it joins those that run the same program with the same earlier prefixes. For example, ``shop/`` +
``hosts/a/`` and ``shop/`` + ``hosts/b/`` are one group.
"""

from typing import NamedTuple

import kvstore.types as t


class Group(NamedTuple):
    """The identity of a group, from the fields that its instances share.

    Attributes:
        service: Their service. In an inferred group, this is only a name that they all report.
        team: Their team, in an inferred group.
        prefixes: Their prefixes, or none for the group of a service.
        program: Their program if each has one more prefix, of its own. Otherwise None.
    """

    service: str
    team: str = ""
    prefixes: tuple[bytes, ...] = ()
    program: str | None = None

    @property
    def is_inferred(self) -> bool:
        """Whether it is not the group of a service."""
        return bool(self.prefixes)


def group_of(instance: t.InstanceReport, *, is_alone: bool = False) -> Group:
    """Return an instance's group.

    Args:
        instance: Its report.
        is_alone: Whether it is the only instance in the group that this returns otherwise.
    """
    owner, prefixes = instance.owner or t.InstanceOwner(), tuple(instance.prefixes)
    if owner.service:
        return Group(owner.service)
    if is_alone and len(prefixes) > 1:
        program = instance.program or instance.service
        return Group(instance.service, owner.team, prefixes[:-1], program)
    return Group(instance.service, owner.team, prefixes)
