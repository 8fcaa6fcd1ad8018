"""The daemon measures short event loop stalls only where they could shorten `down-after`."""

from dnslb.daemon.assembly.parts import _stall_period_s
from dnslb.model.balancers.loadbalancer import Policy
from dnslb.model.votes.health import STALL_THRESHOLD_S
from tests.decide.controller_sim import make_balancer, settings
from tests.doubles.name_tables import make_name_table


def test_idle_loop_is_watched_closely_only_if_a_name_has_down_after() -> None:
    default_lb = make_balancer("www.example.org", "192.0.2.1")
    down_after_lb = make_balancer("api.example.org", "192.0.2.1", down_after_s=5)
    assert (
        _stall_period_s(settings(default_lb, down_after_lb))
        < STALL_THRESHOLD_S
        < _stall_period_s(settings(default_lb))
    )


def test_down_after_of_a_table_counts_before_any_name_is_declared() -> None:
    table = make_name_table(policy=Policy(down_after_s=5))
    assert _stall_period_s(settings(name_tables=(table,))) < STALL_THRESHOLD_S
