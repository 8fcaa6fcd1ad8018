"""An override of a discovered port also applies to the website check that the port has gained."""

from dataclasses import replace

from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings

WWW, A, B = "www.example.org", "192.0.2.1", "192.0.2.2"


def test_force_up_of_the_port_check_keeps_an_address_whose_front_page_fails() -> None:
    port_check, other = make_endpoint(f"tcp://{A}:80"), make_endpoint(f"tcp://{B}:80")
    website = replace(port_check.monitor, protocol="http", path="/", kind="website", other_host=WWW)
    lb = make_balancer(WWW, port_check, replace(port_check, monitor=website), other)
    sim = ControllerSim(settings(lb)).start()
    sim.vote_all("up")
    sim.wait(5)

    assert sim.command("force-up", port_check.id).ok
    sim.vote_all({A: "down"})
    sim.wait(5)
    assert sim.dns(WWW) == (A, B)

    assert sim.command("clear", port_check.id).ok
    sim.wait(5)
    assert sim.dns(WWW) == (B,)
