"""Builds the details shown for the selected row of each pane. No I/O.

This module looks the row up in the view model, and `dnslbctl.render` renders it. Longer
explanations, such as `why`, are fetched from the daemon instead.
"""

from collections.abc import Mapping

from dnslb.api import messages
from dnslbctl.console.folded_rows import FoldKey
from dnslbctl.console.rows import CHANGES, TROUBLESHOOT_LABEL, RowFormatter
from dnslbctl.console.steered_rows import SteeredKey, find_steered, steered_lines
from dnslbctl.render.alerts import OUTAGE_KIND, alert_lines
from dnslbctl.render.changes import change_lines, folded_change_lines
from dnslbctl.render.endpoints import endpoint_lines
from dnslbctl.render.events import event_detail_lines
from dnslbctl.render.members import cluster_line, member_lines
from dnslbctl.render.names import name_lines
from dnslbctl.render.servers import server_lines, stop_lines
from dnslbctl.render.why import balancer_lines
from dnslbctl.state.balancer_model import RowKey
from dnslbctl.state.held_withdrawals import held_withdrawals
from dnslbctl.state.server_index import ServerKey
from dnslbctl.text.output import Line, sanitize

type VotesByAgent = Mapping[str, messages.AgentVote]
NO_VOTES: VotesByAgent = frozendict()
"""The placeholder for detailed votes that have not been fetched yet."""


def alert_details(
    formatter: RowFormatter, alert_key: tuple[str, str], *, with_message: bool = True
) -> list[Line]:
    if (alert := formatter.find_alert(alert_key)) is None:
        return []
    key_hint = ("enter", "to list the failures") if alert["kind"] == OUTAGE_KIND else None
    if action_label := formatter.action_label(alert):
        key_hint = ("x", f"to {action_label.lower()} it")
        if action_label == TROUBLESHOOT_LABEL:
            key_hint = ("x", "for troubleshooting commands")
    message_lines: list[Line] = [[(sanitize(alert["sentence"]), "")]] if with_message else []
    return alert_lines(alert, formatter.subject_of(alert), formatter, key_hint, message_lines)


def server_details(formatter: RowFormatter, key: str, *, is_page: bool = False) -> list[Line]:
    """Return the details of a server. A page has no key hint, because it takes no commands."""
    model = formatter.model
    if (server := model.servers.find(key)) is None:
        return []
    withdrawals = (
        [] if is_page else held_withdrawals(model.changes, model.servers.addresses_of(key))
    )
    held_count = sum(not change.get("rejected") for change in withdrawals)
    return server_lines(server, held_count, model.servers.names_of(key), formatter)


def endpoint_details(
    formatter: RowFormatter, key: RowKey | str | ServerKey | SteeredKey, votes: VotesByAgent
) -> list[Line]:
    """Return the details of a row of the Endpoints pane; a string is a load balancer's name.

    `votes` holds each agent's detailed vote, and is empty until those have been fetched.
    """
    model = formatter.model
    if isinstance(key, ServerKey):
        return server_details(formatter, key.server)
    if isinstance(key, SteeredKey):
        entry = find_steered(model.status, key.name)
        return [] if entry is None else steered_lines(entry)
    if isinstance(key, str) and formatter.view == "names":
        summary = model.names.find(key)
        return [] if summary is None else name_lines(summary, formatter.now_s, formatter.terminal)
    if isinstance(key, str):
        if (balancer := model.lbs.get(key)) is None:
            return []
        return balancer_lines(balancer, model.recent_failover_times_s(key), formatter)
    row = model.find_endpoint(key)
    if row is None:
        return []
    if checks := model.lbs[key[0]].checks_of(key):
        row = row._replace(endpoint=", ".join(check.endpoint for check in checks))
    name = model.display_name(key)
    dns_state = model.describe_dns_state(key[0], row)
    lines = endpoint_lines(
        lb=key[0],
        name=name,
        row=row,
        agents=model.agents,
        votes_by_agent=votes,
        context=formatter,
        dns_state=dns_state,
    )
    if advice := model.servers.stop_advice().get(row.address):
        lines[1:1] = stop_lines(
            {row.address: advice}, formatter.terminal, model.servers.server_by_address
        )
    return lines


def change_details(formatter: RowFormatter, key: str | FoldKey) -> list[Line]:
    if fold := formatter.change_folds.find(key):
        state = formatter.state_label(fold.items[0])
        return folded_change_lines(fold.items, state, formatter.model.servers.server_by_address)
    change = formatter.model.newest_by_id.get(str(key))
    if change is None:
        return []
    return change_lines(change, formatter.state_label(change), *CHANGES[change["state"]], formatter)


def cluster_summary(formatter: RowFormatter) -> list[Line]:
    return [cluster_line(formatter.model.members, formatter.model.status)]


def member_details(formatter: RowFormatter, member_id: str) -> list[Line]:
    member = formatter.model.member(member_id)
    return [] if member is None else [*member_lines(member, formatter.model.status["election"]), []]


def event_details(formatter: RowFormatter, event_seq: int) -> list[Line]:
    event = formatter.find_event(event_seq)
    return [] if event is None else event_detail_lines(event)
