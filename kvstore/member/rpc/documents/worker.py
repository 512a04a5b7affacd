"""The thread that parses and plans documents, so that they never stall the event loop.

``compute`` runs a function there. ``drive`` runs a coroutine of ``kvstore/changes``: its steps on
the thread, and the calls between them on the event loop. The thread thus never waits for a call,
and serves other clients in the meantime. A step that is known to take microseconds stays on the
loop, because the trip to the thread would cost more than the step.
"""

import sys
import types
from collections.abc import Awaitable, Callable, Coroutine, Generator, Hashable
from functools import partial
from typing import Any

from kvstore.documents.editing.stored import ShapeError
from kvstore.documents.parsing.nested import FormatError
from kvstore.errors import ConfigError, KvError
from kvstore.member.rpc.document_errors import DocumentConflictError, InvalidBodyError
from kvstore.schemas.time_limit import SLICE_SECONDS, TimeLimit
from kvstore.schemas.workers import Workers
from kvstore.util.cycles import copy_of, drop_frames


async def compute[T](workers: Workers, client: Hashable, work: Callable[[], T]) -> T:
    """Run pure work in a client's queue. Size limits bound it, because parsers cannot be paused.

    Raises:
        KvError: The document or the stored keys are invalid.
    """

    def step(_: TimeLimit) -> T | KvError:
        # Python would make the event loop wait 5 ms for the GIL after each system call.
        interval = sys.getswitchinterval()
        sys.setswitchinterval(SLICE_SECONDS)
        # Errors are returned without their tracebacks, which would keep the parsed document in a
        # reference cycle.
        try:
            return work()
        except FormatError as error:
            return InvalidBodyError(str(error), error.line)
        except ConfigError as error:
            return InvalidBodyError(str(error))
        except ShapeError as error:
            return DocumentConflictError(f"cannot edit these keys as one document: {error}")
        except KvError as error:
            drop_frames(error)
            return copy_of(error)
        finally:
            sys.setswitchinterval(interval)

    (result,) = await workers.advance(client, [step])
    if isinstance(result, KvError):
        raise copy_of(result)
    return result


async def drive[T](
    workers: Workers,
    client: Hashable,
    work: Callable[[], Coroutine[Any, Any, T]],
    is_quick: Callable[[], bool] = lambda: False,
) -> T:
    """Run a coroutine in a client's queue. It may await only ``on_loop``.

    ``is_quick`` is asked before each step. Such a step must not parse or import anything.

    Raises:
        KvError: The coroutine failed, as in ``compute``.
    """
    steps = _Steps(work)
    outcome: object = None
    while True:
        step = partial(steps.resume, outcome)
        call = step() if is_quick() else await compute(workers, client, step)
        if call is None:
            return steps.result
        try:
            outcome = await call()
        except KvError as error:
            outcome = copy_of(error)


class _Steps[T]:
    """A coroutine that is created by its first step, because a queued step can be dropped."""

    result: T

    def __init__(self, work: Callable[[], Coroutine[Any, Any, T]]) -> None:
        self._work = work
        self._coroutine: Coroutine[Any, Any, T] | None = None

    def resume(self, outcome: object) -> Callable[[], Awaitable[object]] | None:
        """Pass on the last call's outcome. Return the next call, or None once there is a result."""
        self._coroutine = self._coroutine or self._work()
        try:
            call: Callable[[], Awaitable[object]] = self._coroutine.send(outcome)
        except StopIteration as done:
            self.result = done.value
            return None
        return call


@types.coroutine
def on_loop[T](call: Callable[[], Awaitable[T]]) -> Generator[Any, T | KvError, T]:
    """Suspend a coroutine that ``drive`` runs, while the event loop awaits ``call()``."""
    outcome = yield call
    if isinstance(outcome, KvError):
        raise copy_of(outcome)
    return outcome
