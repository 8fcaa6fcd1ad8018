"""Formats the text that explains health states, changes and lagging servers to operators.

Nothing here affects DNS.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Sized
from datetime import UTC, datetime
from sys import intern

from dnslb.decide.votes import VoteDetails
from dnslb.model.health import Verdict
from dnslb.model.operator_commands import Override, Pause
from dnslb.model.records import Lag, steps

_ORDER_LENGTH_MAX = 120
_ORDERS_TOLD = 3
_NO_KEY = "KEY REFUSED"
"""The `Lag.rcode` of a server that rejects our TSIG key."""
_NO_TCP = "TRUNCATED"
"""The `Lag.rcode` of a server that truncates its UDP response and is unreachable over TCP."""
_ADDRESSES_TOLD = 3
DONE = {"drain": "drained", "force-up": "forced up", "force-down": "forced down"}
"""The past participle for each kind of override."""
NO_MAJORITY = "more than half must agree, so nothing changes"
"""Part of the description of an endpoint without a majority. The demo hides events that have it."""


def verdict(seen: Verdict, index: int, vote_details: VoteDetails) -> str:
    """Describe the agents' votes, e.g. ``2 of 3 agents report down (connection refused)``."""
    total = seen.ups + seen.downs + seen.unknowns
    if total == 0:
        return "no agents are configured, so nothing is known"
    if seen.state == "up":
        return intern(f"{seen.ups} of {total} agents say up")
    if seen.state == "down":
        text = f"{seen.downs} of {total} agents say down"
        message = vote_details.why_down(index)
        return f"{text} ({message})" if message else text
    return (
        f"{seen.ups} up, {seen.downs} down, {seen.unknowns} without a vote of {total} agents: "
        f"{NO_MAJORITY}"
    )


def endpoint(
    seen: Verdict,
    index: int,
    vote_details: VoteDetails,
    override: Override | None,
    waiting_s: float | None,
    flaps: int,
) -> str:
    """Describe the state of one endpoint.

    The text contains no ages, so it changes only when the state does. ``waiting_s`` is how long the
    state must last before it takes effect, or None if it is in effect.
    """
    text = verdict(seen, index, vote_details)
    if override is not None:
        whose = f"its site {override.site} is " if override.site else ""
        return f"{whose}{spoken(override)}; {text}"
    if waiting_s is not None:
        text += f"; it counts as {'living' if seen.state == 'up' else 'dead'} after {waiting_s:g} s"
        if flaps and seen.state == "up":
            text += f" ({plural(flaps, 'recent flap')})"
    return text


AWAITS_APPROVAL = "it lives again, and stays out of DNS until a person approves its return"


def awaiting_approval(addresses: Sequence[str]) -> str:
    """Describe recovered addresses that await manual failback."""
    verb, it = ("lives", "it") if len(addresses) == 1 else ("live", "they")
    stays = "stays" if len(addresses) == 1 else "stay"
    return (
        f"{listed(addresses)} {verb} again; failback is manual, so {it} {stays} out of DNS until a "
        "person approves it"
    )


def spoken(override: Override) -> str:
    """Describe an override and its expiry, e.g. ``drained by kim: disk swap (until ...)``."""
    text = f"{DONE[override.kind]} by {override.by}: {override.reason}"
    if override.expires_wall is not None:
        text += f" (until {instant(override.expires_wall)})"
    return text


def ordered(override: Override, *, ended: bool = False) -> str:
    """Describe an override briefly, for a change's reason; ``ended`` if it is no longer active."""
    text = f"{DONE[override.kind]} by {override.by}: {override.reason}"
    text = text if len(text) <= _ORDER_LENGTH_MAX else f"{text[: _ORDER_LENGTH_MAX - 1]}…"
    return f"no longer {text}" if ended else text


def paused(pause: Pause) -> str:
    """Describe the pause that delays a change."""
    return f"paused by {pause.by}: {pause.reason}"


def by_orders(orders: Mapping[str, str], changed: int, why: str) -> str:
    """Prefix the reason ``why`` with the overrides that caused a change, each listed once.

    ``orders`` maps addresses to descriptions of their overrides. The addresses are named unless all
    ``changed`` addresses have the same override.
    """
    addresses: dict[str, list[str]] = {}
    for address, text in orders.items():
        addresses.setdefault(text, []).append(address)
    shared = len(addresses) == 1 and len(orders) == changed
    told = [text if shared else f"{listed(of, 3)} {text}" for text, of in addresses.items()]
    more = len(told) - _ORDERS_TOLD
    return "; ".join(
        [*told[:_ORDERS_TOLD], *([plural(more, "more order")] if more > 0 else []), why]
    )


RAISES_SERIAL = (
    "raises the serial: somebody changed the zone without a higher one, so secondaries would "
    "ignore it"
)


WAY_TO_THE_STORE = (
    "put right what the sentence names; dnslb then goes on by itself, within a minute"
)
"""The next step for any failure to write the state store."""


UNANSWERED = "done, but the answer to this write was lost"


def edited(there: Sequence[str], wanted: Sequence[str], *, is_past: bool = False) -> str:
    """Describe an external edit of an RRset, as a suffix such as `` to 198.51.100.1``.

    For a large RRset, only the addresses that differ from ``wanted`` are listed.
    """
    verb = "had" if is_past else "has"
    more = [address for address in there if address not in wanted]
    less = [address for address in wanted if address not in there]
    if not more and not less:
        return f": it {verb} another TTL"
    if len(there) <= _ADDRESSES_TOLD:
        return f" to {listed(there)}"
    if not more:
        return f": it {verb} no {listed(less, _ADDRESSES_TOLD)}"
    missing = f" and not {listed(less, _ADDRESSES_TOLD)}" if less else ""
    return f": it {verb} {listed(more, _ADDRESSES_TOLD)}{missing}"


def of_lag(lag: Lag) -> str:
    """Describe a lagging name server: its response, the records it lacks, and since when."""
    names = listed(lag.names, len(lag.names))
    if lag.count > len(lag.names):
        names += f" and {lag.count - len(lag.names)} more"
    since = f"since {instant(lag.since_wall)}"
    if lag.rcode not in ("", _NO_TCP, _NO_KEY):
        return f"{lag.server} {lag.sentence}, so nobody gets {names} there, {since}"
    if lag.silent:
        return f"{lag.server} {lag.sentence}, so nobody knows whether it has {names}, {since}"
    why = ", as the primary does without the key: it may be another view" if lag.other_view else ""
    if lag.serials is not None:
        answers, newest, at = lag.serials
        if answers == newest:
            why = f", though it has serial {newest}, as {at}"
        else:
            why = f" and has serial {answers}, where {at} has {newest}"
    return f"{lag.server} {lag.sentence}{why}; missing there: {names}, {since}"


def way_to_the_newest(lag: Lag, provider: str) -> str:
    """Return the next step for a lagging name server; ``provider`` is the provider's kind."""
    if lag.rcode == _NO_TCP:
        return "let the firewalls pass DNS over TCP (port 53), which long answers need"
    if lag.rcode == _NO_KEY:
        return "give dnslb and that server the same key (-bind-key-file) and the right time"
    if lag.rcode == "SERVFAIL":
        return "see in the log of that server why it does not load the zone, or lets it expire"
    if lag.rcode and provider == "file" and lag.is_here:
        return (
            "let that server load the zone from its file again; if only others serve it, name them "
            "by -verify-servers"
        )
    if lag.rcode:
        return (
            "let that server serve the zone to this machine, or take it out of the NS records; "
            "-verify-servers names whom to ask"
        )
    if lag.silent:
        return "look at that server and the way to it; name whom to ask by -verify-servers"
    if lag.other_view:
        return (
            "let the key choose the view at that server too, or name only servers that show this "
            "machine the view which is written, by -verify-servers; else look at the transfer of "
            "the zone to that server: NOTIFY, TSIG, its log"
        )
    behind = 0 if lag.serials is None else steps(lag.serials.answers, lag.serials.newest)
    if provider == "file" and lag.is_here:
        if behind > 0:
            return (
                "reload the zone there, and see to it that -file-reload-command does so after each "
                "change; if that does not help, the server reads another file"
            )
        return (
            "see which file that server reads for the zone, and to whom it shows it (views); name "
            "whom to ask by -verify-servers"
        )
    if lag.serials is not None and behind == 0:
        if provider == "bind":  # BIND increments the serial itself.
            return (
                "see from where that server has the zone: maybe from another primary or view; if "
                "from the right one, run rndc retransfer for the zone there"
            )
        return (
            "raise the serial of the zone with each change, since secondaries compare nothing else "
            "(in PowerDNS: SOA-EDIT-API)"
        )
    if behind < 0:
        return "run rndc retransfer for the zone there: it ignores versions with a lower serial"
    return "look at the transfer of the zone to that server: NOTIFY, TSIG, its log"


def way_to_a_zone(name: str, provider: str | None) -> str:
    """Return the next step for a name whose zone does not exist at the provider."""
    if provider == "bind":
        return (
            "set -bind-server to the primary of its zone, create the zone there, or look into "
            "which view the key leads; or take the name out of the configuration"
        )
    if provider != "file":
        return "create the zone at the provider, or take the name out of the configuration"
    above = name.partition(".")[2]
    zone = above if "." in above else name
    return (
        f"put its zone file into the directory of -file-dir, as {zone}.zone or db.{zone}, or name "
        "the file with -file-zones"
    )


def listed(values: Sequence[str], most: int = 6) -> str:
    """Join up to ``most`` values with commas, and summarize the rest as "and N more"."""
    if len(values) <= most:
        return ", ".join(values) if values else "nothing"
    return f"{', '.join(values[:most])} and {len(values) - most} more"


def published(addresses: Sequence[str] | None) -> str:
    """List the addresses at a name, or say that it has no record (a wildcard may still match)."""
    return listed(addresses or ("no record of its own",))


def are(things: Sized) -> str:
    """Return "is" or "are" to agree with the number of ``things``."""
    return "is" if len(things) == 1 else "are"


def plural(count: int, noun: str) -> str:
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def instant(wall: float) -> str:
    """Format a wall-clock time as RFC 3339 in UTC, to the second."""
    return datetime.fromtimestamp(wall, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
