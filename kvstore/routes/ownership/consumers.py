"""The rules for the consumers of a user who cannot write all consumers.

A change may keep what root has given a consumer, so that its team can still rotate its keys.
"""

from kvstore.routes.callers.consumer import Consumer, ConsumerDocument
from kvstore.routes.ownership.writer import Writer
from kvstore.types.prefixes import CONSUMERS_TEXT


def consumer_objection(
    writer: Writer, name: str, old: ConsumerDocument | None, new: ConsumerDocument | None
) -> str:
    """Return why a user may not replace a consumer, or an empty string. None is no consumer."""
    empty = ConsumerDocument(Consumer(name))
    old, new = old or empty, new or empty
    # A token that no consumer lists gets its issuer's groups, so a removal grants access too.
    if set(new.tokens) != set(old.tokens):
        return "only root may add or remove a consumer's tokens; use keys or a password"
    if not set(new.certificates) <= set(old.certificates):
        return "only root may add certificates to a consumer; use keys or a password"
    team = writer.team_of(name)
    for group in new.consumer.groups:
        is_own = writer.team_of(group) == team if team else writer.may_write(CONSUMERS_TEXT + group)
        if not (is_own or group in old.consumer.groups):
            prefix = team or "the same prefix as your consumers"
            return (
                f"group {group} can open other teams' services; use groups that begin with "
                f"{prefix} or ask root to add this one"
            )
    return ""
