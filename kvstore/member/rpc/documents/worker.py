"""The thread that parses and plans documents, so that they never stall the event loop."""

import sys
from collections.abc import Callable, Hashable
from typing import TypeVar

from kvstore.documents.editing.stored import ShapeError
from kvstore.documents.parsing.nested import FormatError
from kvstore.errors import ConfigError, KvError
from kvstore.member.rpc.document_errors import DocumentConflictError, InvalidBodyError
from kvstore.shared.policy.time_limit import SLICE_SECONDS, TimeLimit
from kvstore.shared.policy.workers import Workers
from kvstore.util.cycles import copy_of

T = TypeVar("T")


async def compute(workers: Workers, client: Hashable, work: Callable[[], T]) -> T:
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
            return copy_of(error)
        finally:
            sys.setswitchinterval(interval)

    (result,) = await workers.advance(client, [step])
    if isinstance(result, KvError):
        raise copy_of(result)
    return result
