"""The console's impact line for a name without records."""

import pytest

from dnslb.control.watch import snapshot_chunks
from dnslbctl.console.rows import RowFormatter
from dnslbctl.render.overview import client_impact_lines
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.output import Terminal
from tests.control.watch_streams import watch_state
from tests.decide.changes.wildcard_setup import IPV4, SHOP, start_sim
from tests.decide.controller_sim import make_balancer
from tests.dnslbctl.console.watch_events import parse_event_data


@pytest.mark.parametrize(
    ("is_rejected", "expected_impact"),
    [(False, "is still answered by a wildcard"), (True, "has no addresses of its own in DNS")],
)
def test_name_covered_by_a_wildcard_is_not_shown_as_an_outage(
    is_rejected: bool, expected_impact: str
) -> None:
    sim = start_sim(make_balancer(SHOP, IPV4))
    if is_rejected:
        assert sim.command("drop", *sim.held_ids()).ok
    model = ViewModel()
    model.apply_event(parse_event_data(b"".join(snapshot_chunks(1, watch_state(sim.status)))))
    formatter = RowFormatter(model, Terminal(width=120, colour=True, unicode=True))
    [[_, (text, _)]] = client_impact_lines(model, formatter)
    assert text == f"clients may be affected: {SHOP} {expected_impact}"
