"""The availability reports: maintenance, withdrawal times, and the bars with their time axis."""

import re

import pytest

from dnslb.api.codec import to_time
from dnslb.control.history.queries import HistoryQueries
from dnslb.control.history.server_availability import server_availability
from dnslb.model.votes.availability import DrainPeriod, HealthHistory, Withdrawal
from dnslbctl.render.availability import availability_page, to_csv
from dnslbctl.render.server_availability import server_availability_page
from dnslbctl.text.output import Terminal
from tests.dnslbctl.uptime_samples import health_records


def server_page(span_s, width, *, colour=False, unicode=True):
    rows = server_availability(health_records(0, span_s), span_s)
    terminal = Terminal(width=width, colour=colour, unicode=unicode)
    return server_availability_page(rows, to_time(span_s), terminal)


@pytest.mark.parametrize("unicode", [True, False])
def test_each_state_has_its_own_colour_and_glyph(unicode):
    text = "".join(server_page(3600, 80, colour=True, unicode=unicode)[1:4])
    marks = set(re.findall(r"\x1b\[([1-9][\d;]*)m(.)", text))
    colours, glyphs = zip(*marks, strict=True)
    assert len(marks) == len(set(colours)) == len(set(glyphs)) == 4


@pytest.mark.parametrize(
    ("span_s", "label"), [(600, "00:05:00"), (3600, "00:30"), (7 * 86400, "01-04 12:00")]
)
def test_axis_shows_the_time_at_which_an_outage_began(span_s, label):
    indent = server_page(span_s, None)[0].index("┌")
    lines = server_page(span_s, indent + 2 * len(label) + 14)
    assert lines[0].index(f"┌{label} ") == lines[1].index("█")
    assert len(lines[0]) == len(lines[1])


@pytest.mark.slow
def test_bars_and_axis_fit_the_terminal():
    for width in range(60, 161):
        assert max(map(len, server_page(7 * 86400, width))) <= width


class EndpointArchive:
    """A journal in which an endpoint is down three times, each time for 50 s."""

    damage = None

    def __init__(self, *, drains=(), withdrawal_times=()):
        address = "192.0.2.1"
        endpoint_id = f"tcp://{address}:80"
        transitions = [(50 * step, "down" if step % 2 else "up") for step in range(7)]
        self._history = HealthHistory(
            {"www": {endpoint_id: transitions}},
            [DrainPeriod("www", endpoint_id, *period) for period in drains],
            [Withdrawal("www", address, wall) for wall in withdrawal_times],
        )

    def for_query(self):
        return self

    def oldest_time(self):
        return 0

    def health(self, since_wall, name, *, with_withdrawals):
        return self._history


async def endpoint_report(width=None, **history):
    rows, _ = await HistoryQueries(EndpointArchive(**history)).query_availability(0, 1000)
    return rows[0], availability_page(rows, Terminal(width=width, colour=False, unicode=True))


async def test_downtime_while_drained_is_printed_as_maintenance():
    _, (header, line) = await endpoint_report(drains=[(10, 210)])
    assert header.split()[3:9] == ["AVAILABLE", "OUTAGES", "LONGEST", "DOWN", "MAINT.", "UNKNOWN"]
    assert line.split()[1:] == ["93.750", "%", "1", "50s", "50s", "3m20s", "-"]


async def test_endpoint_that_was_always_drained_has_no_availability():
    _, (_, line) = await endpoint_report(drains=[(0, None)])
    assert line.split()[1:3] == ["-", "0"]


async def test_earlier_fields_keep_their_meaning_and_their_csv_columns():
    row, _ = await endpoint_report(drains=[(10, 210)])
    assert (row["available"], row["outages"], row["down_seconds"]) == (0.85, 3, 150)
    assert to_csv([row]).split(",")[10] == "covers_since"
    undrained_row, _ = await endpoint_report()
    assert [*undrained_row] == [*row]


@pytest.mark.parametrize(("width", "label"), [(100, "-  "), (64, "time to withdraw: ")])
async def test_time_to_withdraw_shows_its_maximum(width, label):
    _, lines = await endpoint_report(width, withdrawal_times=[51, 196, 251])
    assert lines[-1].endswith(f"{label}1.0s, max 46s")
