"""The rule for status 304 after a long poll: it means that the follower is current.

A timer does not show that, because the member may be behind. A poll of keys, services or
configuration therefore ends with 304 only if all of these hold:

1. After the wait, the member has applied every acknowledged write (``WatchHandlers.catch_up``).
2. No such write has changed the subject after the follower's revision. After a leader change, the
   poll first waits until its watch knows the permissions again.
3. If the follower sent an ETag, it is the current one.
4. If it sent none, no policy has changed that shapes the subject. Policies have no revision of
   their own, so a change counts until the follower's revision is later than the store's was then.

Streams cannot ask after each quiet moment, so the member ends them when it stops applying writes
(``node/maintenance/stall_detector.py``).
"""

from collections.abc import Sequence

from kvstore.member.api.response import HttpResponse
from kvstore.member.api.rest.errors import READ_HEAD
from kvstore.member.api.rest.serialize import as_of
from kvstore.member.rpc.service import Service
from kvstore.types import ConfigViewResponse


def unchanged(revision: int, head: bytes = b"") -> HttpResponse:
    """Build the 304 response, with the revision after which the next poll continues."""
    return HttpResponse(b"", None, 304, READ_HEAD + as_of(revision) + head)


def revision_after_policies(
    service: Service, prefixes: Sequence[bytes], view: ConfigViewResponse
) -> int | None:
    """Decide a poll without an ETag whose wait has ended at the revision that it sent.

    Returns:
        None if the follower is current. Otherwise, it may have missed a policy, and gets the whole
        response with this revision. That is the latest one, so that later polls are quiet again.
    """
    if not service.machine.policies.timeline.has_changed(prefixes, view.revision):
        return None
    assert view.header is not None, "a response has a header"
    return view.header.revision
