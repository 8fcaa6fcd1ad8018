"""Reduces a journal's output lines to decisions, which can be compared across rewordings."""

from collections.abc import Iterable
from dataclasses import replace

from msgspec import structs

from dnslb.journal.codec.line_format import (
    AgentsLine,
    AlertListLine,
    AnyLine,
    DnsChangeLine,
    EndpointLine,
    LoadBalancerLine,
    LoadBalancerRemovedLine,
    LogEntryLine,
    from_bytes,
    to_bytes,
)


class DecisionFilter:
    """Reduces journal output lines to their decisions, by removing the text meant for operators.

    The journal also gets a line when only the text of a decision has changed. Such lines are
    dropped entirely, because a release with different wording may write them at other times, or not
    at all.
    """

    def __init__(self) -> None:
        self._lines_by_key: dict[tuple[str, str], AnyLine] = {}
        """The latest state, keyed by line kind and by the name or id that the line describes."""
        self._endpoints_by_lb: dict[str, dict[str, EndpointLine]] = {}

    def decisions(self, lines: Iterable[bytes]) -> list[bytes]:
        """Return the decisions in the next batch of output lines, without their message text."""
        reduced_lines = (self._reduce_to_decision(from_bytes(line)) for line in lines)
        return [to_bytes(line) for line in reduced_lines if line is not None]

    def _reduce_to_decision(self, line: AnyLine) -> AnyLine | None:
        match line:
            case LogEntryLine(kind="verdict"):
                return None  # Releases group these differently; `LoadBalancerLine` has the states.
            case LogEntryLine():
                # Older journals lack the ids of applied changes, or the names of a summary.
                fields = {k: v for k, v in line.fields.items() if k not in ("id", "held", "names")}
                return structs.replace(line, message="", fields=fields)
            case LoadBalancerLine():
                return self._reduce_loadbalancer(line)
            case LoadBalancerRemovedLine(name=name):
                self._lines_by_key.pop(("lb", name), None)
                self._endpoints_by_lb.pop(name, None)
            case DnsChangeLine(change=change):
                # Older journals lack the kind of a hold, which the id determines anyway.
                error = _blank_out(change.error)
                stripped_change = replace(change, reason="", error=error, hold="")
                return self._line_if_changed("change", change.id, DnsChangeLine(stripped_change))
            case AgentsLine(agents=agents):
                stripped_agents = [agent._replace(sentence="") for agent in agents]
                return self._line_if_changed("agents", "", AgentsLine(stripped_agents))
            case AlertListLine(rows=alert_lines, gate=gate):
                alerts = [alert._replace(sentence="", next="") for alert in alert_lines]
                return self._line_if_changed("alerts", "", AlertListLine(alerts, _blank_out(gate)))
            case _:
                pass
        return line

    def _reduce_loadbalancer(self, line: LoadBalancerLine) -> LoadBalancerLine | None:
        lines_by_id = self._endpoints_by_lb.setdefault(line.name, {})
        endpoints = (endpoint._replace(reason="") for endpoint in line.endpoints)
        updates = [endpoint for endpoint in endpoints if lines_by_id.get(endpoint.id) != endpoint]
        lines_by_id.update((endpoint.id, endpoint) for endpoint in updates)
        for endpoint_id in line.gone:
            lines_by_id.pop(endpoint_id, None)
        copy = structs.replace(line, sentence="", frozen=_blank_out(line.frozen), endpoints=updates)
        copy.ipv4 = None  # Older journals lack this summary of the endpoints.
        state_line = structs.replace(copy, wall=0.0, endpoints=[], gone=[])
        is_new = self._line_if_changed("lb", line.name, state_line) is not None
        return copy if is_new or updates or line.gone else None

    def _line_if_changed(self, kind: str, key: str, line: AnyLine) -> AnyLine | None:
        previous_line = self._lines_by_key.get((kind, key))
        self._lines_by_key[kind, key] = line
        return None if line == previous_line else line


def _blank_out(text: str | None) -> str | None:
    """Replace a text with "", so that only its presence is compared."""
    return None if text is None else ""
