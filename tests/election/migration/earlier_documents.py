"""Builds state files and Raft commands as releases up to 0.12.0 wrote them."""

import hashlib
import json
from typing import Any

import msgspec

from dnslb.election.state_codec import from_bytes
from dnslb.model.state.stored_state import State

COMMAND_VERSION = 7
EMPTY_CONTENT = {
    "epoch": 1,
    "clean_stop": True,
    "saved_wall": 1.0,
    "guard_wall": 1.0,
    "overrides": [],
    "pauses": {},
    "approvals": {},
    "dropped": {},
    "deletions": {},
    "owned": [],
    "window": None,
    "held": [],
    "flaps": [],
    "episodes": 0,
}


def state_file(**fields: Any) -> bytes:
    """Return a state file of format 2, with a valid checksum."""
    content = json.dumps(EMPTY_CONTENT | fields).encode()
    digest = hashlib.blake2b(content, digest_size=16).hexdigest().encode()
    return b'{"format":2,"digest":"%b","content":%b}' % (digest, content)


def migrated(**fields: Any) -> State:
    """Return what dnslb reads from a state file of format 2 with these fields."""
    return from_bytes(state_file(**fields), "the file").state


def raft_command(*changes: tuple[str, Any], wall: float = 1.0) -> bytes:
    """Return a command with these changes, each given as its kind and its payload."""
    return msgspec.msgpack.encode(["a1b2c3", wall, changes])
