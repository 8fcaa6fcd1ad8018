"""`dnslb_alerts` has one series for each kind of root cause."""

from dnslb.control.metrics.alerts import root_cause_counts
from tests.dnslbctl.pages.test_alert_groups import WWW, healthy, linked, unmanaged


def test_outage_hides_its_effects_and_names_the_load_balancer():
    world = healthy()
    world.vote_all("down")
    assert root_cause_counts(linked(world).attention) == {("outage", "critical", "outage", WWW): 1}


def test_many_alerts_of_a_kind_are_one_series_with_their_number():
    ((labels, count),) = root_cause_counts(linked(unmanaged(120)).attention).items()
    assert (labels[2], count) == ("unmanaged record", 120)
    assert labels[3].endswith(".example.org")


def test_second_alert_of_a_kind_does_not_start_a_new_series():
    alerts = linked(unmanaged(2)).attention
    assert root_cause_counts(alerts[:1]).keys() == root_cause_counts(alerts).keys()
