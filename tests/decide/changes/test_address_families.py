"""A name that moves between IPv4 and IPv6 is never empty."""

from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW, IPV4, IPV6 = "www.example.org", "192.0.2.1", "2001:db8::2"


def test_deletion_does_not_rely_on_an_rrset_that_a_write_in_flight_deletes() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IPV4, IPV6, when_all_down="none"))).start()
    sim.vote_all("up")
    sim.wait(10)
    sim.holds_writes = True
    sim.vote_all({IPV6: "down"})
    sim.vote_all({IPV6: "up", IPV4: "down"})
    sim.wait(2)
    for _ in range(3):
        sim.finish_writes()
        assert sim.dns(WWW) or sim.dns(WWW, "AAAA")
        assert "would-empty" not in sim.alert_kinds()
        sim.wait(2)
    assert (sim.dns(WWW), sim.dns(WWW, "AAAA")) == ((), (IPV6,))
