"""`dnslbctl status` and the console show each open incident with the id of its notifications."""

from dataclasses import replace

from dnslb.control.watch import snapshot_chunks
from dnslb.model.operator_commands import OperatorState
from dnslb.model.views.status import OpenIncident
from dnslb.model.windows import Window
from dnslbctl.console.rows import RowFormatter
from dnslbctl.render.overview import overview
from dnslbctl.render.status import status_page
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.output import Terminal, text_of
from tests.control.watch_streams import watch_state
from tests.dnslbctl.console.watch_events import parse_event_data
from tests.doubles.operations import NOW_WALL, make_status

TERMINAL = Terminal(width=120, colour=False, unicode=True)
INCIDENTS = (
    OpenIncident("5f0c", "critical", "outage (www)", 100.0, None),
    OpenIncident("77aa", "warning", "site down (fra)", 100.0, 160.0),
)
EXPECTED_LINES = [
    "incident 5f0c outage (www)",
    "incident 77aa site down (fra); ended, and resolves unless it recurs",
]


def incident_lines(lines: list[str]) -> list[str]:
    return [" ".join(line.split()) for line in lines if line.lstrip().startswith("incident")]


def test_status_and_console_list_the_open_incidents() -> None:
    state = watch_state(replace(make_status(), incidents=INCIDENTS))
    model = ViewModel()
    model.apply_event(parse_event_data(b"".join(snapshot_chunks(1, state))))
    assert incident_lines(status_page(state.status_msg, TERMINAL)) == EXPECTED_LINES
    console_lines = overview(model, RowFormatter(model, TERMINAL))
    assert incident_lines([text_of(line) for line in console_lines]) == EXPECTED_LINES


def test_status_shows_who_has_taken_an_incident() -> None:
    ack = Window("ack", "5f0c", "", "restore\x1b[2J", "kim", NOW_WALL - 60, NOW_WALL + 60)
    operator = OperatorState(windows={ack.key: ack})
    state = watch_state(replace(make_status(), incidents=INCIDENTS, operator=operator))
    first, second = incident_lines(status_page(state.status_msg, TERMINAL))
    assert first.startswith("incident 5f0c outage (www); acknowledged by kim until ")
    assert '(reason "restore' in first
    assert "\x1b" not in first
    assert second == EXPECTED_LINES[1]
