"""`status`, `why` and the console show a steered name with its pools."""

import pytest

from dnslb.control.served_records import served_dns_message
from dnslb.control.watch import snapshot_chunks, with_leader_data
from dnslb.control.why import why_message
from dnslb.model.steering import Pool, SteeredName, SteeredView, SteeringState
from dnslb.model.views.status import ControllerStatus
from dnslbctl.console.rows import RowFormatter
from dnslbctl.render.headline import headline
from dnslbctl.render.overview import overview
from dnslbctl.render.status import status_page
from dnslbctl.render.why import why_page
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.output import Terminal, text_of
from tests.control.watch_streams import watch_state
from tests.dnslbctl.console.watch_events import parse_event_data
from tests.doubles.operations import ep, make_lb_view, make_status

TERMINAL = Terminal(width=120, colour=False, unicode=True)
POOLS = (Pool("a.example.org", 3), Pool("b.example.org", 1))


def steered_status(state: SteeringState, name: str = "www.example.org") -> ControllerStatus:
    lbs = (make_lb_view(pool.name, ep(f"tcp://192.0.2.{pool.weight}:80")) for pool in POOLS)
    return make_status(*lbs, steered={name: SteeredView(SteeredName(name, POOLS), state, "why")})


def words(lines: list[str]) -> str:
    return " ".join(" ".join(lines).split())


def test_status_and_console_list_the_pools() -> None:
    state = watch_state(steered_status("verified"))
    model = ViewModel()
    model.apply_event(parse_event_data(b"".join(snapshot_chunks(1, state))))
    expected = (
        "steered www.example.org: verified "
        "pool a.example.org (75%): 192.0.2.3 pool b.example.org (25%): 192.0.2.1"
    )
    assert expected in words(status_page(state.status_msg, TERMINAL))
    assert expected in words([*map(text_of, overview(model, RowFormatter(model, TERMINAL)))])


def test_why_of_a_pool_shows_its_steered_name() -> None:
    status = steered_status("broken")
    message = why_message(status, status.loadbalancers["b.example.org"], status.at)
    page = words(why_page(message, message["at"], TERMINAL))
    assert "steered name www.example.org [broken]" in page
    assert "a.example.org 75% 192.0.2.3" in page


@pytest.mark.parametrize(
    ("state", "name", "label"),
    [
        ("verified", "www.example.org", "HEALTHY"),
        ("unverified", "www.example.org", "UNVERIFIED"),
        ("verified", "other.example.org", "UNVERIFIED"),
    ],
)
def test_follower_is_healthy_only_if_the_leader_has_verified_its_steered_name(
    state: SteeringState, name: str, label: str
) -> None:
    leaders = served_dns_message(steered_status(state, name))
    leaders["dns"] = "answered"
    own = watch_state(steered_status("unverified")).status_msg
    assert headline(with_leader_data(own, [], leaders)).label == label
