"""Renders endpoints: their health, the agents' votes, and whether they are in DNS. No I/O."""

from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from operator import itemgetter

from dnslb.api.codec import from_time
from dnslb.api.server_names import (
    server_labels,
)
from dnslb.api.text import endpoint_name
from dnslbctl.state.folding import Fold, fold_names
from dnslbctl.text import sparkline
from dnslbctl.text.display_terms import (
    OVERRIDE_LABELS,
    STATE_STYLE,
    RenderContext,
    describe_override,
    effective_state_suffix,
    shared_addresses,
)
from dnslbctl.text.output import (
    Cell,
    Line,
    Span,
    Terminal,
    age_of,
    duration_text,
    format_ms,
    sanitize,
    table,
)
lazy from dnslb.api import messages
lazy from dnslbctl.state.balancer_model import EndpointRow

type VotesByAgent = Mapping[str, messages.AgentVote]

_VOTE_BY_LETTER = {"u": "up", "d": "down", "?": "unknown"}


def endpoints_page(
    endpoints: Sequence[messages.Endpoint],
    now: str,
    terminal: Terminal,
    *,
    show_name_column: bool = False,
    all_endpoints: Sequence[messages.Endpoint] = (),
    unread_reason: str = "",
    changes: Sequence[messages.Change] = (),
    should_fold: bool = False,
) -> list[str]:
    """Render the endpoint table, with a heading line for each load balancer.

    With `show_name_column`, the endpoints are not grouped, and each row names its load balancer
    instead. If `endpoints` has been filtered, pass the full list as `all_endpoints`; it is needed
    to tell which priority is active. `unread_reason` explains unknown DNS records, if the cause
    is known. `changes` shows which endpoints are about to be published. With `should_fold`,
    an endpoint that has the same state in many names gets one row, with the first name's timings.
    """
    if not endpoints:
        return ["no endpoints are configured"]
    minutes = _minutes(endpoints, terminal)
    tiers = _active_priorities(all_endpoints or endpoints)
    name_of = namer(all_endpoints or endpoints, with_servers=terminal.width is not None)
    pending_changes = (change for change in changes if change["state"] in ("pending", "applying"))
    pending_keys = {(change["name"], ip) for change in pending_changes for ip in change["after"]}
    history_header = (f"DOWN ({minutes}m)",) if minutes else ()
    header = ("ENDPOINT", "STATE", "IN DNS", "VOTES", "RTT", "SINCE", *history_header, "REASON")

    def status_cells(endpoint: messages.Endpoint) -> Sequence[Cell]:
        reason = _endpoint_reason(endpoint, tiers, unread_reason, pending_keys)
        return (*_row(endpoint, now, terminal, minutes), reason)

    def state_of(endpoint: messages.Endpoint) -> Hashable:
        state, in_dns, votes, *_, reason = status_cells(endpoint)
        return name_of(endpoint), state, in_dns, votes, reason

    labelled = [(endpoint["lb"], endpoint) for endpoint in endpoints]
    if should_fold:
        labelled = [*_label_folds(fold_names(endpoints, state_of, itemgetter("lb")), terminal)]
    footer = []
    if len(labelled) < len(endpoints):
        footer = ["", f"Add --expand to list all {len(endpoints):,} endpoints."]
    if show_name_column:
        named_rows = [(label, name_of(e), *status_cells(e)) for label, e in labelled]
        lines = table(("NAME", *header), named_rows, terminal, right=(5,), optional_column=5)
        return lines + footer
    rows: list[Sequence[Cell]] = []
    # Use a single table, so that columns align across load balancers.
    previous_heading = None
    for label, endpoint in labelled:
        if (label, endpoint["lb"]) != previous_heading:
            previous_heading = (label, endpoint["lb"])
            rows.append(((label, "bold"), *("",) * (len(header) - 1)))
        rows.append((f"  {name_of(endpoint)}", *status_cells(endpoint)))
    return table(header, rows, terminal, right=(4,), optional_column=4) + footer


def _label_folds(
    folds: Sequence[Fold[messages.Endpoint]], terminal: Terminal
) -> Iterator[tuple[str, messages.Endpoint]]:
    """Yield the first endpoint of each fold, after its name or the number of its names."""
    for fold in folds:
        first = fold.items[0]
        if fold.is_group:
            yield f"{terminal.symbol('folded')} {fold.count_text('name')}", first
        else:
            yield first["lb"], first


def _minutes(endpoints: Sequence[messages.Endpoint], terminal: Terminal) -> int:
    """Return how many minutes the history column shows, or 0 if there is no history."""
    if not any(endpoint["history"].strip("?") for endpoint in endpoints):
        return 0
    return 15 if terminal.width is None or terminal.width >= 100 else 8


def _row(endpoint: messages.Endpoint, now: str, terminal: Terminal, minutes: int) -> Sequence[Cell]:
    symbol, tone = STATE_STYLE[endpoint["state"]]
    label: str = endpoint["state"]
    if endpoint["override"]:
        label = OVERRIDE_LABELS[endpoint["override"]["kind"]]
        symbol = "info"
        tone = "held"
    dns_differs = dns_differs_from_health(endpoint["counts_as"], published=endpoint["published"])
    rtts = [format_round_trip(vote) for vote in endpoint["votes"].values()]
    dns_text = "?" if endpoint.get("unread") else "yes" if endpoint["published"] else "no"
    return (
        (f"{terminal.symbol(symbol)} {label}", tone),
        (dns_text, "warn" if dns_differs else ""),
        summarize_votes(endpoint),
        "".join(rtts),  # only the local agent has a round-trip time
        # Under an override, omit the age of the health state, which would be mistaken for the age
        # of the override.
        "-" if endpoint["override"] else age_of(endpoint["since"], now),
        *((_down_history_cell(endpoint["history"][-minutes:], terminal),) if minutes else ()),
    )


def _down_history_cell(history: str, terminal: Terminal) -> Span:
    """Return the cell for the DOWN column: a sparkline of recent down votes.

    If there were no down votes, show "none", because even the lowest bar would suggest some.
    """
    health_history = sparkline.parse_history(history)
    if any(health_history) and sparkline.has_no_failures(health_history):
        return "none", "dim"
    return health_sparkline(health_history, terminal)


def _active_priorities(endpoints: Sequence[messages.Endpoint]) -> dict[str, int]:
    """Return the priority in use for each load balancer: the lowest number among its endpoints that
    are in DNS and not down.
    """
    by_lb: dict[str, int] = {}
    for endpoint in endpoints:
        if endpoint["published"] and endpoint["counts_as"] in ("living", "unknown"):
            lb = endpoint["lb"]
            priority = endpoint["priority"]
            by_lb[lb] = min(priority, by_lb.get(lb, priority))
    return by_lb


def _endpoint_reason(
    endpoint: messages.Endpoint,
    priority_by_lb: Mapping[str, int],
    unread_reason: str,
    pending_keys: Collection[tuple[str, str]],
) -> str:
    """Explain an endpoint's state, or return "" if it is healthy and published."""
    is_healthy = (endpoint["state"], endpoint["counts_as"]) == ("up", "living")
    if endpoint["override"] or not is_healthy:
        return endpoint["reason"]
    if endpoint["published"]:
        return ""
    if endpoint.get("unread"):
        return unread_reason or "DNS records not read yet"
    lb = endpoint["lb"]
    priority = endpoint["priority"]
    if (lb, endpoint["address"]) in pending_keys:
        return "up; the DNS update that adds it is pending"
    if (omission := endpoint.get("omission")) and priority_by_lb.get(lb, priority) < priority:
        return f"{omission}; priority {priority_by_lb[lb]} is active"
    return omission or f"up but not published; see dnslbctl why {lb}"


def dns_differs_from_health(counts_as: str, *, published: bool) -> bool:
    """Return whether an endpoint is in DNS although down, or out of DNS although up."""
    return published != (counts_as == "living") and counts_as != "unknown"


def health_sparkline(health: Sequence[float | None], terminal: Terminal) -> Span:
    tone = "dim" if sparkline.has_no_failures(health) else "warn"
    return sparkline.health_sparkline(health, terminal.unicode), tone


def format_round_trip(vote: messages.AgentVote) -> str:
    """Format a check's HTTP status and round-trip time (`200 in 12 ms`), or "" if unmeasured."""
    rtt = format_ms(vote.get("round_trip_seconds"))
    status = vote.get("status")
    return f"{status} in {rtt}" if status and rtt else rtt


def checks_own_address(endpoint: messages.Endpoint) -> bool:
    """Return whether the endpoint's check connects to the address that it publishes."""
    url = endpoint["endpoint"]
    address = endpoint["address"]
    return f"://{address}:" in url or f"://[{address}]:" in url


def check_url(endpoint: messages.Endpoint) -> str:
    """Return the URL of an endpoint's check, as the configuration or a browser would have it."""
    url = endpoint["endpoint"]
    service = endpoint.get("service")
    return endpoint.get("asks") or (f"{service}{url.removeprefix('tcp')}" if service else url)


def namer(
    endpoints: Iterable[messages.Endpoint], *, with_servers: bool = True
) -> Callable[[messages.Endpoint], str]:
    """Return a function that names each of these endpoints, with its check if that is needed."""
    shared_keys = shared_addresses(endpoints)

    def label_endpoint(endpoint: messages.Endpoint) -> str:
        check = check_url(endpoint) if (endpoint["lb"], endpoint["address"]) in shared_keys else ""
        label = endpoint["address"]
        if with_servers and "server_name" in endpoint:
            (label,) = server_labels([label], {label: endpoint["server_name"]})
        return endpoint_name(label, check, endpoint["site"])

    return label_endpoint


def summarize_votes(endpoint: messages.Endpoint) -> str:
    """Summarize the agents' votes, such as `3 up`, `2 up 1 down` or `1 down 2 ?`."""
    votes: list[str] = [vote["vote"] for vote in endpoint["votes"].values()]
    labels = (("up", "up"), ("down", "down"), ("unknown", "?"))
    parts = [f"{votes.count(vote)} {label}" for vote, label in labels if vote in votes]
    return " ".join(parts) or "none"


# ------------------------------------------------------------------------------- for the console


def endpoint_lines(
    lb: str,
    name: str,
    row: EndpointRow,
    agents: Sequence[messages.Agent],
    votes_by_agent: VotesByAgent,
    context: RenderContext,
    dns_state: str,
) -> list[Line]:
    """Render one endpoint for the console's details pane.

    `dns_state` states whether it is in DNS. `votes_by_agent` has each agent's vote and message, and
    is empty until they have been fetched from the daemon.
    """
    symbol, tone = STATE_STYLE[row.state]
    treatment_note = effective_state_suffix(row.state, row.counts_as)
    lines: list[Line] = [
        [
            (sanitize(name), "bold"),
            (f" of {sanitize(lb)}  ", ""),
            (f"{context.symbol(symbol)} {row.state}", tone),
            (f" for {context.age_of(row.since)}{treatment_note}, {dns_state}", ""),
        ],
        [(sanitize(row.reason), ""), (f"  {sanitize(row.endpoint)}", "dim")],
    ]
    if row.override is not None:
        summary = sanitize(describe_override(row.override, context.updated_at))
        lines.append([(summary, "held"), (f"  {sanitize(row.override['reason'])}", "")])
    width = max((len(sanitize(agent["name"])) for agent in agents), default=0)
    has_rtt = any("round_trip_seconds" in vote for vote in votes_by_agent.values())
    for agent, letter in zip(agents, row.votes, strict=False):
        report = votes_by_agent.get(agent["name"])
        rtt = ""
        if has_rtt:
            rtt = f"{format_ms(report.get('round_trip_seconds')) if report else '':>7}  "
        name = f"  {sanitize(agent['name']):{width}}  "
        report_spans = _agent_report_line(agent, report, rtt, context)
        lines.append([(name, ""), *_vote_spans(letter, context), *report_spans])
    return lines


def _vote_spans(letter: str, context: RenderContext) -> Line:
    label = _VOTE_BY_LETTER[letter]
    symbol, _ = STATE_STYLE[label]
    return [(f"{context.symbol(symbol)} {label:8}", "bad" if label == "down" else "dim")]


def _agent_report_line(
    agent: messages.Agent, report: messages.AgentVote | None, rtt: str, context: RenderContext
) -> Line:
    """Render an agent's report: its age, round-trip time, recent history and message."""
    ts = agent["seen_at"]
    age_s = report["age_seconds"] if report else ts and max(context.now_s - from_time(ts), 0.0)
    last_seen = "no report" if not isinstance(age_s, float | int) else f"{duration_text(age_s)} ago"
    levels = report.get("history", "")[-context.minutes :] if report else ""
    history = sparkline.health_sparkline(sparkline.parse_history(levels), context.terminal.unicode)
    return [
        (f"{last_seen:>12}  ", "dim"),
        (rtt, "dim"),
        (f"{history}  " if history else "", "off"),
        (sanitize(report["message"]) if report else "", ""),
    ]
