"""The engine: the one coroutine that reads, plans, checks and commits a change.

It awaits only its ``Host``, whose calls are ordinary ones as the caller. Permissions, policies,
scheduling and the audit log therefore apply, and a member and a command can both run it.
"""

from functools import partial

from msgspec.structs import replace

from kvstore import types as t
from kvstore.changes.attempts import repeat
from kvstore.changes.errors import is_rejection
from kvstore.changes.host import Host
from kvstore.changes.sources.batch import run_batch
from kvstore.errors import Code, KvError
from kvstore.util.cycles import drop_frames
lazy from kvstore.changes.planned import run_planned


async def run(host: Host, request: t.ChangeRequest) -> t.ChangeResponse:
    """Make a change, or preview it.

    Raises:
        KvError: The change was rejected, or a call failed.
        FormatError, ConfigError: The source is invalid.
    """
    _check_request(request)
    response = t.ChangeResponse()
    try:
        if request.batch is not None:
            attempt = partial(run_batch, host, request, request.batch, response)
            await repeat(host, request, response, attempt)
        else:
            await run_planned(host, request, response)
    except KvError as error:
        if not (request.returns_rejection and is_rejection(error)):
            raise
        drop_frames(error)
        cause = error.cause if request.for_console else ""
        response.rejection = replace(
            response.rejection or t.Rejection(),
            code=error.code,
            message=cause or error.message,
            hint="" if cause else error.hint,
            violations=list(getattr(error, "violations", ())),
            kind=error.kind,
        )
    return response


def _check_request(request: t.ChangeRequest) -> None:
    sources: list[object] = [request.document, request.keys, request.batch]
    sources += [request.revert, request.copy, request.promote]
    problem = ""
    if sum(source is not None for source in sources) != 1:
        problem = "give exactly one of 'document', 'keys', 'batch', 'revert', 'copy' and 'promote'"
    elif (past := request.revert) and (
        sum(map(bool, (past.undo, past.revision, past.time, past.backup, past.last))) != 1
        or min(past.undo, past.revision, past.time) < 0
    ):
        problem = "a revert needs exactly one of 'undo', 'revision', 'time', 'backup' and 'last'"
    elif request.promote and request.promote.revision < 0:
        problem = "the revision of a promotion must not be negative"
    elif (request.if_match or request.if_none_match) and not (request.document or request.keys):
        problem = "only a document or a set of keys has an entity tag"
    elif request.merge_base and not request.document:
        problem = "only a document can have a 'merge_base'"
    elif request.batch and (request.rollout or request.planned):
        problem = "a batch is written as it is, without 'rollout' or 'planned'"
    elif (request.for_rollout or (request.keys and request.keys.compare_only)) and (
        not request.dry_run
    ):
        problem = "'for_rollout' and 'compare_only' need 'dry_run'"
    if problem:
        raise KvError(Code.INVALID_ARGUMENT, problem)
