"""`ack` stores one acknowledgement for each incident."""

from tests.decide.controller_sim import make_balancer
from tests.decide.overrides.harness import IP_1, WWW, restart, start

LB = make_balancer(WWW, IP_1)


def test_acknowledgement_lasts_eight_hours_and_survives_a_restart():
    sim = start(LB)
    reply = sim.command("ack", "5f0c", reason="restore")
    assert reply.sentence.startswith("incident 5f0c acknowledged; no reminders until ")
    (ack,) = restart(sim, LB).status.operator.windows.values()
    assert (ack.kind, ack.subject, ack.by, ack.reason) == ("ack", "5f0c", "kim", "restore")
    assert ack.end_wall - ack.start_wall == 8 * 3600


def test_second_acknowledgement_replaces_only_that_of_its_incident():
    sim = start(LB)
    sim.command("ack", "5f0c")
    sim.command("ack", "77aa")
    sim.command("ack", "5f0c", user="ann", expires_wall=sim.now.wall + 60)
    acks = sim.status.operator.windows.values()
    durations = {(ack.subject, ack.by): ack.end_wall - ack.start_wall for ack in acks}
    assert durations == {("5f0c", "ann"): 60, ("77aa", "kim"): 8 * 3600}


def test_acknowledgement_requires_a_reason():
    sim = start(LB)
    assert "ack requires --reason" in sim.command("ack", "5f0c", reason=" ").sentence
    assert not sim.status.operator.windows
