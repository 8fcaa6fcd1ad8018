"""Decides whether an instance's release is recent enough to join a cluster."""

from __future__ import annotations

COMPATIBLE_VERSION_MIN = 5
"""The oldest version of the Raft command format that can read every command of this release.

Raise this number whenever a kind of command or a field is added. Version 6 added neither; it only
announces support for CNAME targets.
"""


def may_join(peer_version: int, local_version: int) -> bool:
    """Return whether a peer at command version ``peer_version`` can read all we replicate."""
    return peer_version >= min(local_version, COMPATIBLE_VERSION_MIN)
