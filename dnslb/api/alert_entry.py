"""The shape of one entry in the catalogue of alerts, `dnslb.api.alert_kinds`."""

from typing import Literal, NamedTuple

type Severity = Literal["critical", "warning", "info"]
type Scope = Literal[
    "name", "change", "override", "outage", "site", "zone", "provider", "host", "all", "other"
]
"""What an alert is about, which its subject identifies.

A "name" is a load balancer or one of its RRsets, a "change" is a held change, and a "host" is an
agent or a member. With "all", the alert concerns the whole instance or cluster.
"""
type Owner = Literal["cluster", "member"]
"""Whose alert it is.

Any leader can evaluate an alert of the "cluster", so the leader sends it. Only the affected
"member" can evaluate one about itself, so it sends that whether or not it leads.
"""
type Steps = Literal[
    "diagnose",
    "restart-member",
    "restart-agent",
    "diagnose-agent",
    "start-dns-server",
    "diagnose-name-server",
    "renew-certificate",
    "compare-configuration",
]


class Entry(NamedTuple):
    """Everything that is true of all alerts of one kind."""

    id: str
    """The kind as JSON, metrics and logs spell it. It never changes."""
    title: str
    severities: tuple[Severity, ...]
    scope: Scope
    meaning: str
    """What the alert means, in Markdown, for the reference page and ``dnslb explain``."""
    action: str
    """What to do, in Markdown. Each alert also has its own, more specific next step."""
    causes: tuple[Entry, ...] = ()
    """The kinds that this one can be a consequence of, in order of preference."""
    stops_failover: bool = False
    """Whether a server that fails now might stay in DNS because of this problem."""
    may_affect_clients: bool = False
    """Whether clients may get errors because of this, although every check passes."""
    needs_approval: bool = False
    """Whether it is about a held change that an operator has neither approved nor rejected."""
    by_error: bool = False
    """Whether the alert explains others only if they quote the same provider error."""
    topic: str = ""
    """Shared by the kinds that report different states of the same thing."""
    event: str = ""
    """The event that is logged only at debug level, because this alert reports the same thing."""
    notice: Literal["brief", "full", "summary"] = "brief"
    """How `dnslbctl status` shows it at severity info; with "summary", another row covers it."""
    command: Literal["", "approve", "clear", "drain", "release", "resume", "sync"] = ""
    """The `dnslbctl` command whose form the console offers for it."""
    steps: Steps = "diagnose"
    """The shell commands that the console suggests for it."""
    owner: Owner = "cluster"
    is_polled: bool = False
    """Whether a Raft leader fetches it from its member, and sends it on that member's behalf."""
    is_shared: bool = False
    """Whether a Raft leader relays it to the followers, although its controller does not raise it.

    Alerts about a name, a zone or a provider are relayed in any case.
    """
    skips_hold_down: bool = False
    """Whether it opens an incident at once, because it reports what has already happened."""
