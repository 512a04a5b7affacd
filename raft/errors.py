"""Raft exceptions, raised for peer and disk faults. Internal bugs fail assertions instead."""

import enum


class RejectReason(enum.IntEnum):
    """The reason a proposal or read was not executed. All but ``TOO_LARGE`` are retryable."""

    NO_LEADER = 1
    LEADERSHIP_LOST = 2
    TRANSFERRING = 3
    UNCOMMITTED_LIMIT = 4
    MEMBERSHIP_PENDING = 5
    NOT_READY = 6
    TOO_LARGE = 7


class RaftError(Exception):
    """Base class for all exceptions raised by this package."""


class CodecError(RaftError):
    """Data from a peer or disk is malformed."""


class RaftConfigError(RaftError):
    """A setting is invalid. The message names the field and its accepted values."""


class PeerError(RaftError):
    """A peer violated the protocol. The message was ignored; close the connection."""


class StorageError(RaftError):
    """This node's storage lost acknowledged data or is inconsistent.

    This is fatal. A member that may have forgotten a vote or entry must not rejoin under the same
    ID, or it could be counted in two conflicting majorities (Raft §5.2, §5.4).
    """


class LogConflictError(StorageError):
    """The leader's log contradicts an entry that this node knows to be committed.

    Raft rules this out (Leader Completeness, §5.4) unless a majority forgot entries that it had
    acknowledged. The node could never follow this leader, so this is fatal.
    """
