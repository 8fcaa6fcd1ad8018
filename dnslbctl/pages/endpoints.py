"""Renders endpoints: their health, the agents' votes, and whether they are in DNS. No I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from dnslb.api.codec import from_time
from dnslbctl import sparkline
from dnslbctl.display_terms import FORCED, STATES, Sight, said_of
from dnslbctl.output import Cell, Line, Span, Terminal, duration, milliseconds, plain, since, table

if TYPE_CHECKING:
    from dnslb.api import messages
    from dnslbctl.viewmodel import Row

    Votes = Mapping[str, messages.AgentVote]

_VOTES = {"u": "up", "d": "down", "?": "unknown"}


def endpoints_page(
    endpoints: Sequence[messages.Endpoint], at: str, terminal: Terminal, *, mixed: bool = False
) -> list[str]:
    """Render the endpoint table, with a heading line for each load balancer.

    With `mixed`, the endpoints are not grouped, and each row names its load balancer instead.
    """
    if not endpoints:
        return ["no endpoint is configured"]
    minutes = _minutes(endpoints, terminal)
    down = (f"DOWN, {minutes}M",) if minutes else ()
    header = ("ENDPOINT", "STATE", "IN DNS", "VOTES", "TRIP", "FOR", *down, "WHY")
    if mixed:
        named_rows = [(one["lb"], *_row(one, at, terminal, minutes)) for one in endpoints]
        return table(("NAME", *header), named_rows, terminal, right=(5,), optional=5)
    rows: list[Sequence[Cell]] = []
    # Use a single table, so that columns align across load balancers.
    last = ""
    for endpoint in endpoints:
        if endpoint["lb"] != last:
            last = endpoint["lb"]
            rows.append(((last, "bold"), *("",) * (len(header) - 1)))
        where, *others = _row(endpoint, at, terminal, minutes)
        rows.append((f"  {where}", *others))
    return table(header, rows, terminal, right=(4,), optional=4)


def _minutes(endpoints: Sequence[messages.Endpoint], terminal: Terminal) -> int:
    """Return how many minutes the history column shows, or 0 if there is no history."""
    if not any(one.get("history", "").strip("?") for one in endpoints):
        return 0
    return 15 if terminal.width is None or terminal.width >= 100 else 8


def _row(endpoint: messages.Endpoint, at: str, terminal: Terminal, minutes: int) -> Sequence[Cell]:
    mark, tone = STATES[endpoint["state"]]
    word: str = endpoint["state"]
    if endpoint["override"]:
        word = FORCED[endpoint["override"]["kind"]]
        mark, tone = "info", "held"
    odd = is_odd(endpoint["counts_as"], published=endpoint["published"])
    trips = [trip_of(vote) for vote in endpoint["votes"].values()]
    # A healthy, published endpoint needs no explanation; `why` still shows one.
    ordinary = (endpoint["published"], endpoint["counts_as"], mark) == (True, "living", "good")
    return (
        named(endpoint, terminal),
        (f"{terminal.mark(mark)} {word}", tone),
        (
            "?" if endpoint.get("unread") else "yes" if endpoint["published"] else "no",
            "warn" if odd else "",
        ),
        votes_of(endpoint),
        "".join(trips),  # only the local agent has a round-trip time
        # Omit the age of the health state: it would be mistaken for the age of the override.
        "-" if endpoint["override"] else since(endpoint["since"], at),
        *((strip(sparkline.shares(endpoint["history"][-minutes:]), terminal),) if minutes else ()),
        "" if ordinary else endpoint["reason"],
    )


def is_odd(counts_as: str, *, published: bool) -> bool:
    """Return whether an endpoint is in DNS although down, or out of DNS although up."""
    return published != (counts_as == "living") and counts_as != "unknown"


def strip(health: Sequence[float | None], terminal: Terminal) -> Span:
    return sparkline.health(health, terminal.unicode), "dim" if sparkline.is_quiet(
        health
    ) else "warn"


def trip_of(vote: messages.AgentVote) -> str:
    """Format a check's HTTP status and round-trip time (`200 in 12 ms`), or "" if unmeasured."""
    trip, status = milliseconds(vote.get("round_trip_seconds")), vote.get("status")
    return f"{status} in {trip}" if status and trip else trip


def named(endpoint: messages.Endpoint, terminal: Terminal) -> str:
    """Return an endpoint's display name: its check, its address if different, and its site."""
    url, address = endpoint["endpoint"], endpoint["address"]
    site = f" ({endpoint['site']})" if endpoint.get("site") else ""
    if asks := endpoint.get("asks"):
        return f"{asks} at {address}{site}"
    if f"://{address}:" in url or f"://[{address}]:" in url:
        return f"{url}{site}"
    return f"{url} {terminal.mark('to')} {address}{site}"


def votes_of(endpoint: messages.Endpoint) -> str:
    """Summarize the agents' votes, such as `3 up`, `2 up 1 down` or `1 down 2 ?`."""
    votes = [vote["vote"] for vote in endpoint["votes"].values()]
    parts = [
        f"{votes.count('up')} up",
        f"{votes.count('down')} down",
        f"{votes.count('unknown')} ?",
    ]
    return " ".join(part for part in parts if not part.startswith("0 ")) or "none"


# ------------------------------------------------------------------------------- for the console


def endpoint_lines(
    lb: str, row: Row, agents: Sequence[messages.Agent], votes: Votes, sight: Sight, where: str
) -> list[Line]:
    """Render one endpoint for the console's details pane.

    `where` states whether it is in DNS. `votes` has each agent's vote and message, and is empty
    until they have been fetched from the daemon.
    """
    mark, tone = STATES[row.state]
    lines: list[Line] = [
        [
            (plain(row.named), "bold"),
            (f" of {plain(lb)}  ", ""),
            (f"{sight.mark(mark)} {row.state}", tone),
            (f" for {sight.since(row.since)}, counts as {row.counts_as}, {where}", ""),
        ],
        [(plain(row.reason), "")],
    ]
    if row.override is not None:
        reason = f"  {plain(row.override['reason'])}"
        lines.append([(plain(said_of(row.override, sight.at)), "held"), (reason, "")])
    width = max((len(plain(agent["name"])) for agent in agents), default=0)
    timed = any("round_trip_seconds" in said for said in votes.values())
    for agent, letter in zip(agents, row.votes, strict=False):
        said = votes.get(agent["name"])
        trip = ""
        if timed:
            trip = f"{milliseconds(said.get('round_trip_seconds')) if said else '':>7}  "
        name = f"  {plain(agent['name']):{width}}  "
        lines.append([(name, ""), *_vote(letter, sight), *_heard(agent, said, trip, sight)])
    return lines


def _vote(letter: str, sight: Sight) -> Line:
    word = _VOTES[letter]
    mark, _ = STATES[word]
    return [(f"{sight.mark(mark)} {word:8}", "bad" if word == "down" else "dim")]


def _heard(agent: messages.Agent, said: messages.AgentVote | None, trip: str, sight: Sight) -> Line:
    """Render an agent's report: its age, round-trip time, recent history and message."""
    seen = agent["seen_at"]
    age_s = said["age_seconds"] if said else seen and max(sight.now_s - from_time(seen), 0.0)
    heard = "never heard" if not isinstance(age_s, float | int) else f"{duration(age_s)} ago"
    levels = said.get("history", "")[-sight.minutes :] if said else ""
    history = sparkline.health(sparkline.shares(levels), sight.terminal.unicode)
    return [
        (f"{heard:>12}  ", "dim"),
        (trip, "dim"),
        (f"{history}  " if history else "", "off"),
        (plain(said["message"]) if said else "", ""),
    ]
