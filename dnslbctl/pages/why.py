"""Renders `dnslbctl why`: a name's current and desired records, and the votes. No I/O."""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from typing import TYPE_CHECKING

from dnslbctl.pages.changes import SHOWN_MAX, addresses_per_cell, changes_page, is_rejected
from dnslbctl.pages.endpoints import (
    check_url,
    checks_own_address,
    format_round_trip,
    namer,
    summarize_votes,
)
from dnslbctl.state.endpoint_filters import RANK_HEALTHY, sort_endpoints, urgency
from dnslbctl.text import sparkline
from dnslbctl.text.display_terms import (
    RULE_LABELS,
    STATES,
    RenderContext,
    attribution,
    treatment_suffix,
    up_count,
    zone_label,
)
from dnslbctl.text.output import (
    Cell,
    Line,
    Terminal,
    addresses,
    clock,
    duration,
    format_expiry,
    paragraph,
    record_value,
    sanitize,
    since,
    table,
)

if TYPE_CHECKING:
    from dnslb.api import messages
    from dnslbctl.state.viewmodel import BalancerModel

_OPEN_STATES = ("held", "failed", "applying", "pending")
_EARLIER_MAX = 8
_CHECKS_MAX = 4


def why_page(
    why: messages.Why,
    now: str,
    terminal: Terminal,
    *,
    in_past: bool = False,
    rejected: Container[str] = (),
) -> list[str]:
    """Render the explanation of one name.

    `now` is the daemon's clock, while `why["at"]` may lie in the past. `in_past` is set for --at:
    every vote is then listed, and no change is shown as in progress. `rejected` has the ids of
    the held changes that an operator rejected.
    """
    past = not (why["endpoints"] or why.get("sources") or (why["frozen"] and not in_past))
    lines = [_title(why, now, terminal, past=past), *_explanation(why, terminal), ""]
    lines += table(("", ""), _summary_rows(why, now, in_past=in_past), terminal)
    in_progress = [
        change
        for change in why["changes"]
        if change["state"] in _OPEN_STATES and not (in_past or is_rejected(change, rejected))
    ]
    if in_progress:
        lines += ["", terminal.paint("changes in progress", "bold")]
        lines += changes_page(in_progress, now, terminal, why.get("blockers", ()))
    healthy, name_of = [], namer(why["endpoints"])
    for endpoint in sort_endpoints(why["endpoints"], ["state"]):
        if urgency(endpoint) == RANK_HEALTHY and not in_past:
            healthy.append(endpoint)
        else:
            lines += ["", *_endpoint(endpoint, name_of(endpoint), why, terminal, in_past=in_past)]
    if healthy:
        lines += ["", *table(("",) * 6, _healthy_rows(healthy, why, terminal), terminal)]
    if past:
        lines += ["", "No votes are stored for that time; see dnslbctl events."]
    if done := [change for change in why["changes"] if change not in in_progress]:
        newest = done[:_EARLIER_MAX]
        more = f" (latest {len(newest)} of {len(done)})" if len(newest) < len(done) else ""
        lines += ["", terminal.paint(f"earlier changes{more}", "bold")]
        lines += changes_page(newest, now, terminal, rejected=rejected)
    if why["history"]:
        lines += ["", terminal.paint("earlier decisions, newest first", "bold")]
        lines += _decisions_table(why["history"][-_EARLIER_MAX:], now, terminal)
    return lines


def _title(why: messages.Why, now: str, terminal: Terminal, *, past: bool) -> str:
    name = terminal.paint(sanitize(why["name"]), "bold")
    if past:
        return f"{name}  as of {clock(why['at'], now)}"
    mark, tone = STATES[why["state"]]
    state = terminal.paint(f"[{terminal.mark(mark)} {why['state']}]", tone)
    if why["published"] is not None and set(why["published"]) != set(why["desired"]):
        state += f"  {terminal.paint('[DNS out of sync]', 'warn')}"
    return f"{name}  {state}  at {clock(why['at'], now)}"


def _explanation(why: messages.Why, terminal: Terminal) -> Iterator[str]:
    """Yield the lines that explain the decision, and whatever keeps it from reaching DNS."""
    if why["sentence"] != why["frozen"]:
        yield from paragraph(_capital(why["sentence"]), terminal)
    problems = [f"CANNOT FAIL OVER: {blocker}" for blocker in why.get("blockers", ())]
    if why["frozen"]:
        problems.insert(0, f"This name is NOT UPDATED, because {why['frozen']}")
    for problem in problems:
        yield from (terminal.paint(line, "bad") for line in paragraph(sanitize(problem), terminal))
    for note in why.get("notes", ()):
        yield from paragraph(f"Note: {sanitize(note)}", terminal)


def _decisions_table(
    history: Sequence[messages.PastDecision], now: str, terminal: Terminal
) -> list[str]:
    rows = []
    for one in reversed(history):
        desired = one["desired"]
        fits = len(desired) <= addresses_per_cell(terminal)
        cell = addresses(desired) if fits else f"{len(desired):,} addresses"
        if not desired and one["rule"] in ("unknown", "frozen"):
            cell = "no change"  # "none" would read as a decision to delete the records
        rows.append((clock(one["at"], now), cell, one["sentence"]))
    return table(("TIME", "DESIRED", "REASON"), rows, terminal)


def _wants_cname(why: messages.Why) -> bool:
    # Of all record values, only a CNAME target ends with a dot.
    values = [*why["desired"], *(endpoint["address"] for endpoint in why["endpoints"])]
    return any(value.endswith(".") for value in values)


def _no_records_label(why: messages.Why) -> str:
    """Name the record type that is absent, because the name may have records of another type."""
    if _wants_cname(why):
        return "no CNAME record"
    return "no address records" if why["desired"] or why["endpoints"] else "no records"


def _rule_label(why: messages.Why) -> str:
    if why["rule"] == "verdict" and _wants_cname(why):
        return "publishes one healthy target"
    if why["rule"] == "keep" and not why["desired"]:
        return "creates no record when all endpoints are down"
    return RULE_LABELS.get(why["rule"], why["rule"])


def _origins(declared_by: Sequence[messages.DeclaredBy]) -> list[str]:
    parts = (filter(None, (one["object"], one["source"])) for one in declared_by)
    return [sanitize(" in ".join(one)) for one in parts]


def _source_rows(why: messages.Why) -> list[Sequence[Cell]]:
    if origins := _origins(why.get("declared_by", ())):
        return [("" if i else "declared by", one) for i, one in enumerate(origins)]
    sources = why.get("sources")
    return [("discovery", ", ".join(map(sanitize, sources)))] if sources else []


def _summary_rows(why: messages.Why, now: str, *, in_past: bool) -> list[Sequence[Cell]]:
    """Return the table rows for the current and desired records, and what blocks a write."""
    published, desired = why["published"], why["desired"]
    if published is not None:  # use the same order as `desired`, so that differences stand out
        published = sorted(published, key=lambda a: desired.index(a) if a in desired else -1)
    served = why.get("answered")
    rows: list[Sequence[Cell]] = [
        (
            "in DNS" if served is None else "in the zone",
            _no_records_label(why) if published == [] else addresses(published),
        ),
        ("desired", _desired_cell(published, desired)),
        ("rule", _rule_label(why)),
        ("zone", zone_label(why["zone"], why) if why["zone"] else ("unknown", "warn")),
    ]
    if served is not None:
        rows.insert(1, ("returned", (f"{addresses(served)} (across all name servers)", "warn")))
    rows += _source_rows(why)
    if checks := [*dict.fromkeys(map(_check_pattern, why["endpoints"]))]:
        rows.append(("check", addresses(checks, _CHECKS_MAX)))
    if written := [change for change in why["changes"] if change["applied_at"]]:
        newest = max(written, key=lambda change: change["applied_at"] or "")
        rows.append(("log", f"search for id={newest['id']}"))
    if in_past and why["term"]:
        rows.append(("term", str(why["term"])))
    if why["gate"]:
        rows.append(("startup", (why["gate"], "warn")))
    for pause in why["pauses"]:
        scope = pause["scope"] or "all DNS updates"
        ends = format_expiry(pause["expires_at"], now)
        rows.append(("paused", (f"{scope}, {attribution(pause)}, {ends}", "warn")))
    return rows


def _check_pattern(endpoint: messages.Endpoint) -> str:
    """Return an endpoint's check with a placeholder for its address, such as `tcp://ADDRESS:25`."""
    address = endpoint["address"]
    host = f"[{address}]" if ":" in address else address
    return check_url(endpoint).replace(f"://{host}:", "://ADDRESS:")


def _desired_cell(published: list[str] | None, desired: list[str]) -> Cell:
    text = addresses(desired)
    if published is None:
        return text
    if sorted(published) == sorted(desired):
        return f"{text} (in sync)" if desired else text
    removed = [f"-{record_value(v)}" for v in published if v not in desired]
    added = [f"+{record_value(v)}" for v in desired if v not in published]
    return f"{text} ({' '.join([*removed, *added])})", "warn"


def _dns_presence(endpoint: messages.Endpoint, served: list[str] | None) -> str:
    """Describe how an endpoint appears in DNS, or return "" if it does not appear.

    `served` lists the addresses that the name servers return, if they differ from those written.
    """
    is_served = endpoint["published"] if served is None else endpoint["address"] in served
    if endpoint["published"]:
        return "in DNS" if is_served else "in the zone, but not served yet"
    return "still returned by a name server" if is_served else ""


def _healthy_rows(
    endpoints: Sequence[messages.Endpoint],
    why: messages.Why,
    terminal: Terminal,
) -> Iterator[Sequence[Cell]]:
    """Yield one compact table row for each endpoint that needs no attention."""
    at, served, name_of = why["at"], why.get("answered"), namer(why["endpoints"])
    for endpoint in endpoints:
        mark, tone = STATES["up"]
        absent = "not in DNS yet" if endpoint["address"] in why["desired"] else "not in DNS"
        votes = endpoint["votes"]
        rtts = [format_round_trip(vote) for vote in votes.values()]
        reports = [f"{agent}: {v['message']}" for agent, v in votes.items() if v["message"]]
        yield (
            (name_of(endpoint), "bold"),
            (f"{terminal.mark(mark)} up for {since(endpoint['since'], at)}", tone),
            _dns_presence(endpoint, served) or endpoint.get("omission", absent),
            summarize_votes(endpoint),
            ("".join(rtts), "dim"),
            "; ".join(map(sanitize, reports[:3])),
        )


def _endpoint(
    endpoint: messages.Endpoint,
    name: str,
    why: messages.Why,
    terminal: Terminal,
    *,
    in_past: bool,
) -> list[str]:
    at, served = why["at"], why.get("answered")
    mark, tone = STATES[endpoint["state"]]
    verdict = terminal.paint(f"{terminal.mark(mark)} {endpoint['state']}", tone)
    absent = "DNS state unknown" if why["published"] is None else "not in DNS"
    where = _dns_presence(endpoint, served) or absent
    treated = treatment_suffix(endpoint["state"], endpoint["counts_as"])
    held = f"{since(endpoint['since'], at)}{treated}, {where}"
    lines = [f"{terminal.paint(sanitize(name), 'bold')}  {verdict} for {held}"]
    lines += paragraph(_capital(endpoint["reason"]), terminal, 2)
    if override := endpoint["override"]:
        # Several addresses can share a check, so its URL would clear their overrides too.
        needs_url = checks_own_address(endpoint) and endpoint["endpoint"] in name
        target = endpoint["endpoint" if needs_url else "address"]
        ends = f"--lb {why.get('alone', endpoint['lb'])} clear {target}"
        if site := override.get("site"):
            ends = f"clear site:{site}"
        expiry = format_expiry(override["expires_at"], at) if override["expires_at"] else ""
        hint = f"The {override['kind']} {expiry or 'has no expiry'}; to end it now: dnslbctl {ends}"
        if node := override.get("node"):
            hint = (
                f"Drained by Kubernetes; to undo: kubectl uncordon {sanitize(node)}, unless the "
                "node is being removed"
            )
        lines += [terminal.paint(line, "warn") for line in paragraph(hint, terminal, 2)]
    distinct = {(vote["vote"], vote["message"]) for vote in endpoint["votes"].values()}
    if not in_past and len(distinct) == 1 and next(iter(distinct))[1] in endpoint["reason"]:
        # Omit the table of votes: all agents report the same message, and the endpoint's reason
        # already includes it.
        return lines
    rows = []
    for agent, vote in endpoint["votes"].items():
        vote_mark, vote_tone = STATES[vote["vote"]]
        age = vote["age_seconds"]
        last_seen = "no report" if age is None else f"{duration(age)} ago"
        rows.append(
            (
                agent,
                (f"{terminal.mark(vote_mark)} {vote['vote']}", vote_tone),
                (last_seen, "dim"),
                (format_round_trip(vote), "dim"),
                vote["message"],
            )
        )
    if rows:
        lines += table(("",) * 5, rows, terminal, indent=4, right=(3,), optional=3)
    return lines


def balancer_lines(
    balancer: BalancerModel, delays_s: Sequence[float], context: RenderContext
) -> list[Line]:
    """Render one load balancer for the console's details pane.

    `delays_s` are its latest failover times.
    """
    head = balancer.head
    up_text = f"  {up_count(head['state'], balancer.up_count)} of {len(balancer.rows)} up"
    zone = sanitize(head["zone"] or "none")
    lines: list[Line] = [
        [
            (sanitize(balancer.name), "bold"),
            (up_text, ""),
            (f", min-published {head['min_published']}, ttl {head['ttl']} s, zone {zone}", "dim"),
        ],
        [(sanitize(head["frozen"] or head["sentence"]), "bad" if head["frozen"] else "")],
    ]
    published, desired = head["published"], head["desired"]
    in_dns = (addresses(published, SHOWN_MAX), "")
    if published is None:
        lines.append([("in DNS  ", "dim"), ("not read yet", "warn")])
    elif sorted(published) == sorted(desired):
        lines.append([("in DNS  ", "dim"), in_dns, ("  (in sync)", "dim")])
    else:
        lines.append([("in DNS  ", "dim"), in_dns])
        lines.append([("desired ", "dim"), (addresses(desired, SHOWN_MAX), "warn")])
    if origins := _origins(head.get("declared_by", ())):
        lines.append([("declared by  ", "dim"), (addresses(origins, SHOWN_MAX), "")])
    elif sources := head.get("sources"):
        lines.append([("discovery  ", "dim"), (addresses(sources, SHOWN_MAX), "")])
    if delays_s:
        strip = sparkline.duration_sparkline(delays_s, context.terminal.unicode)
        last = f"  the last one took {duration(delays_s[-1])}"
        lines.append([("time to withdraw  ", "dim"), (strip, ""), (last, "dim")])
    return lines


def _capital(text: str) -> str:
    return text[:1].upper() + text[1:]
