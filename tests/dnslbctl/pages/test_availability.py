"""The availability reports: maintenance, withdrawal times, and the bars with their time axis."""

from __future__ import annotations

import re

import pytest

from dnslb.api.codec import to_time
from dnslb.control.history.server_availability import server_availability
from dnslbctl.pages.server_availability import server_availability_page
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


def test_bars_and_axis_fit_the_terminal():
    for width in range(60, 161):
        assert max(map(len, server_page(7 * 86400, width))) <= width
