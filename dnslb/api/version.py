"""The version prefix of the control API's paths, and the headers of its responses.

The API version is independent of the program version, which is sent in a header and which clients
never compare. Under one prefix, changes are only additive; an incompatible change needs a new
prefix.
"""

API_VERSION = "v1"
PREFIX = f"/{API_VERSION}"

UNKNOWN_PATH_PREFIX = "unknown path "
"""The start of the error for a route that the daemon does not have."""

VERSION_HEADER = "Dnslb-Version"
"""Header with the daemon's program version. A response without it does not come from dnslb."""

STALE_HEADER = "Dnslb-Stale"
"""Response header that warns of stale data because the leader could not be queried.

Its value gives the reason.
"""

MISSING_HEADER = "Dnslb-Missing"
"""Header that explains what may be missing from a response to a history query, and why."""

HERE = "here"
"""Query parameter with which a member requests only another member's local data."""

TIME_HEADER = "Dnslb-Time"
"""Header with the daemon's current time (RFC 3339).

Clients compute ages against it, so that they are correct even if the client's clock is wrong.
"""
