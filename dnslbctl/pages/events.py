"""What happened; pure."""

from __future__ import annotations

from collections.abc import Mapping

from dnslbctl.output import Line, Terminal, clock, plain

_SHOWN = ("seq", "at", "kind", "message")


def event_line(event: Mapping[str, object], at: str, terminal: Terminal) -> str:
    """``03:12:00Z  verdict  www.example.org: ...``. ``member``: another one that tells it."""
    when = terminal.paint(clock(str(event.get("at", "")), at), "dim")
    message = plain(event.get("message", ""))
    if member := event.get("member"):
        message = f"{plain(member)}: {message}"
    return f"{when}  {plain(event.get('kind', '')):<12}  {message}"


def event_lines(event: Mapping[str, object]) -> list[Line]:
    """With all that it tells beside its message."""
    lines: list[Line] = [
        [(plain(event.get("at", "")), "dim"), (f"  {plain(event.get('kind', ''))}", "bold")],
        [(plain(event.get("message", "")), "")],
    ]
    more = "  ".join(f"{name}={plain(v)}" for name, v in event.items() if name not in _SHOWN)
    return [*lines, [(more, "dim")]] if more else lines
