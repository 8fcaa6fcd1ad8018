"""Renders servers for `dnslbctl servers` and the console. No I/O."""

from collections.abc import Iterable, Mapping, Sequence

from dnslb.api.codec import from_time, to_time
from dnslb.api.server_names import (
    server_labels,
    server_list,
)
from dnslb.api.servers import SHOWN_STATES, labelled_stop_advice, server_id, shown_state
from dnslbctl.render.scheduled_drains import drain_note, scheduled_drain_rows
from dnslbctl.text.display_terms import STATE_STYLE, RenderContext
from dnslbctl.text.output import (
    Cell,
    Line,
    Span,
    Terminal,
    address_list,
    age_of,
    clock,
    count,
    paragraph,
    record_value,
    sanitize,
    table,
)
lazy from dnslb.api import messages

_STOP_LINES_MAX = 3
_ADDRESSES_WIDTH_MIN = 120
"""The width of a terminal that has room for the addresses of named servers."""
_STYLES = {
    **STATE_STYLE,
    "partly-down": ("warn", "warn"),
    "unstable": ("warn", "warn"),
    "drained": ("held", "held"),
    "removed": ("info", "dim"),
    "spare": ("info", "dim"),
}
_STOP_STYLES = {
    "safe": ("good", "ok"),
    "waiting": ("warn", "warn"),
    "unsafe": ("warn", "warn"),
    "unknown": ("unknown", "warn"),
}


def servers_page(
    servers: Sequence[messages.Server], now: str, terminal: Terminal, *, with_names: bool = False
) -> list[str]:
    """Render the table of servers. ``with_names`` adds a column after the address."""
    is_wide = (terminal.width or 0) >= _ADDRESSES_WIDTH_MIN
    rows: Iterable[Sequence[Cell]] = (
        (
            server_cell(server, with_addresses=is_wide),
            *([sanitize(server.get("server_name", "-"))] if with_names else []),
            ",".join(server["sites"]),
            state_cell(server, terminal),
            age_of(server["since"], now),
            dns_cell(server),
            cause_cell(server, labels_standby=terminal.width is not None),
        )
        for server in servers
    )
    name_title = ["NAME"] if with_names else []
    header = ["SERVER", *name_title, "SITE", "STATE", "FOR", "IN DNS", "CAUSE"]
    right = (header.index("FOR"), header.index("IN DNS"))
    return table(header, rows, terminal, right=right, optional_column=header.index("SITE"))


def server_cell(server: messages.Server, *, with_addresses: bool = False) -> str:
    """Return the label of a named server, or else the address with its host name."""
    if "addresses" in server:
        names = dict.fromkeys(server["addresses"], server["server_name"])
        return sanitize(server_labels(names, names, with_addresses=with_addresses)[0])
    address = record_value(server["address"])
    return f"{address} ({address_list(server['hosts'], 1)})" if server["hosts"] else address


def state_cell(server: messages.Server, terminal: Terminal) -> Span:
    state = shown_state(server)
    symbol, tone = _STYLES[state]
    return f"{terminal.symbol(symbol)} {state.replace('-', ' ')}", tone


def dns_cell(server: messages.Server) -> Span:
    """Return for how many of its names the server is in DNS; "?" stands for unread records."""
    published = f"{server['published_names']:,}"
    if server["unread_names"]:
        published = f"{published}+?" if server["published_names"] else "?"
    is_harmful = server["state"] == "down" and server["published_names"]
    return f"{published} of {server['names']:,}", "bad" if is_harmful else ""


def cause_cell(server: messages.Server, *, labels_standby: bool = True) -> Span:
    """Return the cause of a server's state, whether it may be stopped, and its scheduled drain."""
    text, tone = _describe_cause(server, labels_standby=labels_standby)
    if (drain := server.get("scheduled_drain")) is None:
        return text, tone
    note, note_tone = drain_note(drain)
    return (f"{text}; {note}", tone) if text else (note, note_tone)


def _describe_cause(server: messages.Server, *, labels_standby: bool) -> Span:
    tone = "bad" if shown_state(server) in ("down", "partly-down") else ""
    if (advice := server.get("stop")) is None:
        if labels_standby and "standby_names" in server and not server["cause"]:
            return _standby_label(server), "dim"
        return sanitize(server["cause"]), tone
    if shown_state(server) not in ("drained", "removed"):
        return sanitize(f"{server['cause']}; {advice['sentence']}"), tone
    return sanitize(f"{advice['sentence']}; {server['cause']}"), _stop_tone(advice)


def _stop_tone(advice: messages.StopAdvice) -> str:
    """Return the tone of advice. A removed address that has left DNS needs no attention."""
    if "removed" in advice and advice["state"] in ("safe", "waiting"):
        return "dim"
    return _STOP_STYLES[advice["state"]][1]


def _standby_label(server: messages.Server) -> str:
    if server["standby_names"] == server["names"]:
        return "standby"
    return f"standby in {count(server['standby_names'], 'name')}"


def stop_lines(
    advice_by_address: Mapping[str, messages.StopAdvice],
    terminal: Terminal,
    server_by_address: Mapping[str, str],
) -> list[Line]:
    """Say whether these servers may be stopped: those that may not first, and equal ones once."""
    addresses_by_advice: dict[tuple[str, str], list[str]] = {}
    for address, advice in sorted(advice_by_address.items()):
        addresses_by_advice.setdefault((advice["state"], advice["sentence"]), []).append(address)
    lines: list[Line] = []
    for state, sentence in sorted(addresses_by_advice, key=lambda key: key[0] == "safe"):
        addresses = addresses_by_advice[state, sentence]
        symbol, _ = _STOP_STYLES[state]
        advice = advice_by_address[addresses[0]]
        tone = _stop_tone(advice)
        label = server_list(addresses, server_by_address, 2)
        text = labelled_stop_advice(label, advice)
        lines.append([(f"{terminal.symbol(symbol)} {sanitize(text)}", tone)])
    if len(lines) > _STOP_LINES_MAX:
        lines[_STOP_LINES_MAX:] = [[("dnslbctl servers lists the others", "dim")]]
    return lines


def stop_rows(
    advice_by_address: Mapping[str, messages.StopAdvice],
    terminal: Terminal,
    server_by_address: Mapping[str, str],
) -> list[tuple[str, Line]]:
    """Return the labelled `stop_lines` of a summary, without removed addresses that are gone."""
    items = advice_by_address.items()
    drained = {address: advice for address, advice in items if "removed" not in advice}
    removed = {
        a: advice for a, advice in items if "removed" in advice and advice["state"] != "safe"
    }
    return [
        (label, line)
        for label, advice in (("drained", drained), ("removed", removed))
        for line in stop_lines(advice, terminal, server_by_address)
    ]


def removed_server_page(server: messages.Server, now: str, terminal: Terminal) -> list[str]:
    """Render `why` for an address that no name lists any more."""
    advice = server["stop"]
    outlook = advice["sentence"]
    if seconds := advice["cached_seconds"]:
        until = clock(to_time(from_time(now) + seconds), now)
        outlook = f"it has left DNS, but resolvers may cache it until {until}"
    text = f"{server_cell(server)} was removed from {count(server['names'], 'name')}; {outlook}"
    return paragraph(sanitize(text), terminal)


def server_line(server: messages.Server, context: RenderContext) -> Line:
    """Describe a server's state in one line, for details and forms."""
    sites = f", site {address_list(server['sites'])}" if server["sites"] else ""
    age = f" for {context.age_of(server['since'])}" if server["since"] else ""
    noun = "name" if server["names"] == 1 else "names"
    return [
        (server_cell(server), "bold"),
        (f"{sites}  ", ""),
        state_cell(server, context.terminal),
        (f"{age}, in DNS for {dns_cell(server)[0]} {noun}", ""),
    ]


def server_lines(
    server: messages.Server, held_count: int, names: Sequence[str], context: RenderContext
) -> list[Line]:
    """Render one server for the console's details pane."""
    lines = [server_line(server, context)]
    if server["cause"]:
        lines.append([_describe_cause(server, labels_standby=True)])
    if drain := server.get("scheduled_drain"):
        rows = scheduled_drain_rows([drain], to_time(context.now_s))
        lines += [[(f"{label}  ", "dim"), span] for label, span in rows]
    if held_count:
        text = f" to review {count(held_count, 'held withdrawal')}"
        lines.append([("press ", "dim"), ("x", "key"), (text, "held")])
    if "addresses" in server:
        lines.append([("addresses  ", "dim"), (address_list(server["addresses"]), "")])
    if names:
        lines.append([("names  ", "dim"), (address_list(names, 2), "")])
    return lines


def servers_summary(servers: Sequence[messages.Server]) -> Line:
    """Count the servers in each state, and name the first few that are not up."""
    problems = []
    for state in SHOWN_STATES[:-1]:
        if labels := sorted(server_id(s) for s in servers if shown_state(s) == state):
            text = f", {len(labels):,} {state.replace('-', ' ')} ({address_list(labels, 3)})"
            problems.append((text, _STYLES[state][1]))
    if not problems:
        return [(f"{len(servers):,}", "bold"), (", all up", "")]
    return [(f"{len(servers):,} total", "bold"), *problems]
