"""Reduces a journal's output lines to decisions, which can be compared across rewordings."""

from __future__ import annotations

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
        self._last: dict[tuple[str, str], AnyLine] = {}
        """The latest state, keyed by line kind and by the name or id that the line describes."""
        self._endpoints: dict[str, dict[str, EndpointLine]] = {}

    def decisions(self, lines: Iterable[bytes]) -> list[bytes]:
        """Return the decisions in the next batch of output lines, without their message text."""
        reduced = (self._reduce(from_bytes(line)) for line in lines)
        return [to_bytes(line) for line in reduced if line is not None]

    def _reduce(self, line: AnyLine) -> AnyLine | None:
        match line:
            case LogEntryLine(kind="verdict"):
                return None  # Releases group these differently; `LoadBalancerLine` has the states.
            case LogEntryLine():
                # Older releases do not log the ids of applied changes.
                fields = {k: v for k, v in line.fields.items() if k not in ("id", "held")}
                return structs.replace(line, message="", fields=fields)
            case LoadBalancerLine():
                return self._reduce_loadbalancer(line)
            case LoadBalancerRemovedLine(name=name):
                self._last.pop(("lb", name), None)
                self._endpoints.pop(name, None)
            case DnsChangeLine(change=change):
                bare = replace(change, reason="", error=_presence(change.error))
                return self._if_new("change", change.id, DnsChangeLine(bare))
            case AgentsLine(agents=agents):
                return self._if_new(
                    "agents", "", AgentsLine([a._replace(sentence="") for a in agents])
                )
            case AlertListLine(rows=rows, gate=gate):
                alerts = [row._replace(sentence="", next="") for row in rows]
                return self._if_new("alerts", "", AlertListLine(alerts, _presence(gate)))
            case _:
                pass
        return line

    def _reduce_loadbalancer(self, line: LoadBalancerLine) -> LoadBalancerLine | None:
        known = self._endpoints.setdefault(line.name, {})
        rows = (row._replace(reason="") for row in line.endpoints)
        changed = [row for row in rows if known.get(row.id) != row]
        known.update((row.id, row) for row in changed)
        for id_ in line.gone:
            known.pop(id_, None)
        bare = structs.replace(line, sentence="", frozen=_presence(line.frozen), endpoints=changed)
        state = structs.replace(bare, wall=0.0, endpoints=[], gone=[])
        is_new = self._if_new("lb", line.name, state) is not None
        return bare if is_new or changed or line.gone else None

    def _if_new(self, kind: str, key: str, line: AnyLine) -> AnyLine | None:
        before, self._last[kind, key] = self._last.get((kind, key)), line
        return None if line == before else line


def _presence(text: str | None) -> str | None:
    """Replace a text with "", so that only its presence is compared."""
    return None if text is None else ""
