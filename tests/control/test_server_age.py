"""The age of a server's state starts when that state began, not at an older failure of one name."""

import json

from dnslb.api.codec import from_time
from dnslb.control.serializers import watch_lb_fields
from dnslb.control.servers import ServerQuery, server_chunks
from dnslb.decide.events_and_actions import SettingsChanged
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WEB1, WEB2 = "192.0.2.1", "192.0.2.2"
SHOP_CHECK, BLOG_CHECK = f"tcp://{WEB1}:81", f"tcp://{WEB1}:82"
SHOP = make_balancer("shop.example.org", SHOP_CHECK, WEB2)
BLOG = make_balancer("blog.example.org", BLOG_CHECK, WEB2)


def sim_with_broken_shop() -> ControllerSim:
    sim = ControllerSim(settings(SHOP, BLOG)).start()
    sim.vote_all("up")
    sim.wait(70)
    sim.vote_all({SHOP_CHECK: "down"})
    sim.wait(100)
    return sim


def state_and_age(sim: ControllerSim) -> tuple[str, float]:
    servers = json.loads(b"".join(server_chunks(sim.status, ServerQuery())))
    (server,) = (server for server in servers if server["address"] == WEB1)
    return server["state"], sim.now.wall - from_time(server["since"])


def test_each_state_has_its_own_age() -> None:
    sim = sim_with_broken_shop()
    assert state_and_age(sim) == ("partly-down", 100)
    sim.vote_all({BLOG_CHECK: "down"})
    sim.wait(20)
    assert state_and_age(sim) == ("down", 20)
    sim.vote_all({BLOG_CHECK: "up"})
    sim.wait(7)
    assert state_and_age(sim) == ("partly-down", 7)


def test_forcing_a_failed_server_down_keeps_its_age() -> None:
    sim = sim_with_broken_shop()
    sim.vote_all({WEB1: "down"})
    sim.wait(20)
    assert sim.command("force-down", WEB1).ok
    sim.wait(5)
    assert state_and_age(sim) == ("down", 25)


def test_server_is_drained_since_its_last_name_was() -> None:
    sim = sim_with_broken_shop()
    assert sim.command("drain", SHOP_CHECK).ok
    sim.wait(50)
    assert sim.command("drain", WEB1).ok
    sim.wait(5)
    assert state_and_age(sim) == ("drained", 5)


def test_name_that_is_added_during_an_outage_keeps_its_age() -> None:
    sim = sim_with_broken_shop()
    sim.vote_all({WEB1: "down"})
    sim.wait(20)
    wiki = make_balancer("wiki.example.org", f"tcp://{WEB1}:83", WEB2)
    sim.feed(SettingsChanged(settings(SHOP, BLOG, wiki)))
    sim.vote_all({WEB1: "down"})
    sim.wait(10)
    assert state_and_age(sim) == ("down", 30)
    # The console computes the age from this field.
    assert watch_lb_fields(sim.status.loadbalancers[wiki.name])["down_from_start"] == [WEB1]
