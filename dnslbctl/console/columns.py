"""Defines the columns of the five panes, and which ones a narrow pane omits. No I/O.

The cell contents come from the `rows` module.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from dnslbctl.console.rows import RowFormatter
from dnslbctl.pages.servers import server_label
from dnslbctl.text.output import display_width

AGENT_COLUMNS_MAX = 8
_ENDPOINT_WIDTH_MIN = 26
"""The width of an indented endpoint such as `https://198.51.100.1:443`."""
_SERVER_WIDTH_MAX = 39
"""The length of the longest IPv6 address."""
_SITE_WIDTH_MAX = 12
_WIDTH_WITHOUT_VOTES = 83
"""The width that the endpoints pane needs for all columns except the agents' votes."""
_HISTORY_MINUTES_BREAKPOINTS = ((15, 95), (10, 78), (6, 0))
"""Pairs of (minutes of health history shown, minimum pane width)."""


@dataclass(frozen=True, slots=True)
class Column:
    """The title and sizing rules of one table column."""

    title: str
    width: int = 0
    """The fixed width in cells, or 0 for a flexible column."""
    drop_rank: int = 0
    """When space is short, the column with the highest value is hidden first; 0 is never hidden."""
    aligns_right: bool = False
    """Whether the text is right-aligned."""
    weight: int = 1
    """A flexible column's relative share of the spare width."""
    min_width: int = 12
    """A flexible column's minimum width."""
    is_prose: bool = False
    """Whether the cells are sentences, which are wrapped or else abbreviated.
    """


def pane_columns(pane: str, formatter: RowFormatter, width: int) -> Sequence[Column]:
    """Return the columns of a pane that is `width` cells wide.

    For the endpoints pane, this also sets the attributes of `formatter` that select its cells.
    """
    match pane:
        case "now":
            age_column = Column("age", 4, drop_rank=1, aligns_right=True)
            return (Column("severity", 10), Column("alert", 0, is_prose=True), age_column)
        case "endpoints" if formatter.shows_servers:
            return _server_columns(formatter)
        case "endpoints":
            return _endpoint_columns(formatter, width)
        case "members":
            return _MEMBER_COLUMNS
        case "changes":
            col = Column("record", 0, weight=2) if width >= 100 else Column("record", 20)
            return (Column("state", 12), col, Column("change", 0, weight=3), Column("when", 16, 1))
        case _:
            return (Column("time UTC", 8), Column("kind", 11, 1), Column("event", 0, is_prose=True))


_MEMBER_COLUMNS = (
    Column("member", 0),
    Column("role", 9),
    Column("voting", 8, 3),
    Column("state", 13),
    Column("lag", 6, 1, True),
    Column("last seen", 9, 2, True),
    Column("version", 7, 4),
    Column("config", 8, 5),
    Column("address", 21, 6),
)


def _server_columns(formatter: RowFormatter) -> Sequence[Column]:
    servers = formatter.model.servers.all()
    label_width = max((display_width(server_label(server)) for server in servers), default=0)
    site_width = max((len(",".join(server["sites"])) for server in servers), default=0)
    site_column = Column("site", min(max(site_width, 4), _SITE_WIDTH_MAX), 2)
    formatter.has_site_column = site_width > 0
    return (
        Column("server", min(max(label_width, 7), _SERVER_WIDTH_MAX)),
        *([site_column] if site_width else []),
        Column("state", 13),
        Column("age", 4, 1, True),
        Column("in DNS", 2 * len(f"{len(formatter.model.lbs):,}") + 4, aligns_right=True),
        # Any narrower, and "safe to stop in 51s" could be cut to "safe to stop".
        Column("cause", 0, 3, min_width=20, is_prose=True),
    )


def _endpoint_columns(formatter: RowFormatter, width: int) -> Sequence[Column]:
    agents = [agent["name"] for agent in formatter.model.agents]
    formatter.minutes = next(
        minutes for minutes, cutoff in _HISTORY_MINUTES_BREAKPOINTS if width >= cutoff
    )
    ellipsis_mark = "…" if formatter.terminal.unicode else "~"
    heads = [_agent_heading(name, agents, ellipsis_mark) for name in agents]
    vote_columns = [Column(heading, max(len(heading), 6)) for heading in heads]
    spare_width = width - _WIDTH_WITHOUT_VOTES - sum([column.width + 2 for column in vote_columns])
    formatter.has_agent_columns = len(agents) <= AGENT_COLUMNS_MAX and spare_width >= 0
    if not formatter.has_agent_columns:
        title = "vote" if len(agents) == 1 else "votes"
        vote_columns = [Column(title, max(len(agents), len(title)), 3)]
    title = f"down, {formatter.minutes}m" if formatter.minutes > 8 else f"{formatter.minutes} min"
    history_columns = [Column(title, formatter.minutes, 2)] * formatter.model.has_history
    return (
        Column("endpoint", 0, min_width=_ENDPOINT_WIDTH_MIN),
        Column("state", 13),
        *vote_columns,
        *history_columns,
        Column("dns", 11),
        Column("age", 4, 1, True),
    )


def _agent_heading(name: str, agents: Sequence[str], ellipsis_mark: str) -> str:
    """Shorten an agent's name to nine characters, using its end if the start is ambiguous."""
    if len(name) <= 9:
        return name
    is_ambiguous = sum(agent[:8] == name[:8] for agent in agents) > 1
    return ellipsis_mark + name[-8:] if is_ambiguous else name[:8] + ellipsis_mark
