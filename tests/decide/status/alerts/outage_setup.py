"""Causes outages in a simulated controller, and reads their alerts."""

from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.views.status import StatusAlert
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW, API = "www.example.org", "api.example.org"


def healthy_sim(*lbs: LoadBalancer, **options: object) -> ControllerSim:
    sim = ControllerSim(settings(*lbs, **options)).start()
    sim.vote_all("up")
    sim.wait(5)
    return sim


def sim_with_many_lbs(name_count: int = 10, endpoints_per_name: int = 4) -> ControllerSim:
    """Build names whose addresses are ``192.0.NAME.ENDPOINT``."""
    return healthy_sim(
        *(
            make_balancer(
                f"lb{i}.example.org", *[f"192.0.{i}.{j}" for j in range(endpoints_per_name)]
            )
            for i in range(name_count)
        )
    )


def fail_endpoints(sim: ControllerSim, *addresses: str) -> None:
    sim.vote_all(dict.fromkeys(addresses, "down"))


def outage_alerts(sim: ControllerSim) -> list[StatusAlert]:
    return [alert for alert in sim.status.attention if alert.kind == "outage"]


def outage_texts(sim: ControllerSim) -> list[str]:
    return [alert.sentence for alert in outage_alerts(sim)]
