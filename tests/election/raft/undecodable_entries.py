"""Raft commands that no member can decode."""

import msgspec
import pytest

from dnslb.election.raft.consensus.log import encode_regular_command
from dnslb.election.raft.storage.command_codec import COMMAND_VERSION


def log_command(version: int, kind: str, payload: object) -> bytes:
    """Return the command of a log entry with one change, which is not checked."""
    return encode_regular_command(msgspec.msgpack.encode(("n1", 1.0, [(kind, payload)])), version)


UNDECODABLE_COMMANDS = (
    pytest.param(
        log_command(COMMAND_VERSION, "drain", {}),
        "unknown kind of change 'drain'",
        id="unknown kind",
    ),
    pytest.param(
        log_command(COMMAND_VERSION, "rows", {"updated": {"overrides": 1}}),
        "Expected `object`, got `int`",
        id="bad payload",
    ),
    pytest.param(
        log_command(7, "drain", {}),
        "unknown kind of change 'drain'",
        id="unknown kind in version 7",
    ),
    pytest.param(
        log_command(7, "overrides", 1),
        "Expected `object`, got `int`",
        id="bad payload in version 7",
    ),
)
"""Each command, and a part of the reason that the error message must give."""
