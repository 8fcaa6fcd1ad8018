"""What the status and its readers report while names await their first evaluation."""

import pytest

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind
from dnslb.cli.zones.plan import is_settled
from dnslb.control.metrics.families import Counters, collect_metrics
from dnslb.control.metrics.servers import ServerFiguresCache
from dnslb.control.serializers import status_message
from dnslb.daemon.assembly.lifecycle import Lifecycle
from dnslb.daemon.reload import summarize_status
from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.decide.writes.work_order import SMALL_CHANGE_NAMES_MAX
from dnslb.incidents.resolution import unresolved_reason
from dnslbctl.render.headline import headline
from tests.control.metrics.samples import BUILD_INFO
from tests.decide.controller_sim import ControllerSim
from tests.decide.many_names import NAME_COUNT, many_names_sim
from tests.doubles.operations import INSTANCE_INFO, SINGLETON_CLUSTER


@pytest.fixture
def starting() -> ControllerSim:
    """A leader that has all votes, and postpones its evaluations until it has read the zone."""
    sim = many_names_sim().start()
    sim.vote_all("up")
    return sim


@pytest.mark.slow
def test_gate_stays_closed_until_every_name_has_a_view(starting: ControllerSim) -> None:
    assert starting.status.unevaluated_count == NAME_COUNT
    assert starting.status.gate == "DNS updates wait until every name has been evaluated"
    assert not is_settled(starting.status)

    starting.wait(10)

    assert len(starting.status.loadbalancers) == NAME_COUNT
    assert starting.status.has_all_names
    assert starting.status.gate is None


@pytest.mark.slow
def test_names_need_no_check_results_to_get_their_views() -> None:
    sim = many_names_sim().start()
    sim.wait(10)
    assert sim.status.has_all_names


def test_status_counts_the_names_as_unknown_and_unread(starting: ControllerSim) -> None:
    message = status_message(INSTANCE_INFO, starting.status, SINGLETON_CLUSTER, starting.now)

    assert message["loadbalancers"]["total"] == message["loadbalancers"]["unknown"] == NAME_COUNT
    assert message["unread_names"] == NAME_COUNT
    assert (message["dns"], message["impact"]["level"]) == ("unwritten", "possible")
    assert headline(message) == ("STARTING", "warn", "dnslb has evaluated 0 of 260 names.")
    assert "260 load balancers, 0 healthy" in summarize_status(starting.status)


@pytest.mark.slow
def test_client_that_ignores_the_new_field_also_reports_starting(starting: ControllerSim) -> None:
    message = status_message(INSTANCE_INFO, starting.status, SINGLETON_CLUSTER, starting.now)
    del message["names_awaiting_evaluation"]
    assert headline(message).label == "STARTING"


def test_alert_of_a_name_without_a_view_does_not_count_as_resolved(starting: ControllerSim) -> None:
    key = AlertKey(Kind.FAILOVER_BLOCKED, "shop1.example.org")
    reason = unresolved_reason(starting.status, key, frozenset())
    assert reason == "cannot be checked while names await their first evaluation"


async def test_metrics_count_the_names_as_unknown_and_omit_endpoint_totals(
    starting: ControllerSim,
) -> None:
    servers = await ServerFiguresCache().get(starting.status)
    families = collect_metrics(
        starting.status, SINGLETON_CLUSTER, Counters(), BUILD_INFO, starting.now, servers
    )
    text = "".join(piece for family in families for piece in family.pieces())

    assert f'dnslb_loadbalancers{{state="unknown"}} {NAME_COUNT}\n' in text
    assert "\ndnslb_gate_closed 1\n" in text
    assert "\ndnslb_endpoints{" not in text


@pytest.mark.slow
def test_instance_is_ready_once_it_has_all_views_and_stays_ready_after_a_reload(
    starting: ControllerSim,
) -> None:
    lifecycle = Lifecycle(())
    lifecycle.started_event.set()
    lifecycle.observe_status(starting.status)
    assert lifecycle.readyz_reason() == "starting"
    assert lifecycle.unready_reason() is None, "it may lead meanwhile"

    starting.wait(10)
    lifecycle.observe_status(starting.status)
    assert lifecycle.readyz_reason() is None

    starting.wait(20)
    larger_settings = many_names_sim(NAME_COUNT + 2 * SMALL_CHANGE_NAMES_MAX).settings
    starting.controller.step(SettingsChanged(larger_settings), starting.now)
    assert not starting.status.has_all_names
    lifecycle.observe_status(starting.status)
    assert lifecycle.readyz_reason() is None
