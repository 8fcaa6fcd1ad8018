"""An endpoint that is configured by host name can be overridden by that name."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from dnslb.config.load import load_config
from dnslb.control.serializers import endpoint_chunks
from dnslb.decide.events_and_actions import EndpointsDiscovered
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.balancers.loadbalancer import ANY_ADDRESS, EndpointSource, LoadBalancer
from dnslb.model.balancers.merge_discovered_endpoints import Target
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint
from tests.decide.overrides.harness import API, IP_1, IP_2, IP_3, WWW, reload, settle, start

HOST = "web2.example.net"


def with_host(name: str) -> LoadBalancer:
    source = EndpointSource(HOST, (make_endpoint(f"tcp://{ANY_ADDRESS}:80"),))
    return replace(make_balancer(name, IP_1), sources=(source,))


def resolve_to(sim: ControllerSim, *addresses: str) -> ControllerSim:
    sim.feed(
        EndpointsDiscovered(
            Discovered(endpoints={HOST: tuple(Target(a, name=HOST) for a in addresses)})
        )
    )
    return settle(sim)


@pytest.fixture
def sim() -> ControllerSim:
    return resolve_to(start(with_host(WWW)), IP_2)


@pytest.mark.slow
@pytest.mark.parametrize(
    "subject", [HOST, f"{HOST}.", HOST.upper(), f"{HOST}:80", f"tcp://{HOST}:80"]
)
def test_host_name_drains_and_clears_its_address(sim: ControllerSim, subject: str) -> None:
    selected = b"".join(endpoint_chunks(sim.status, sim.now, selector=subject))
    assert [endpoint["address"] for endpoint in json.loads(selected)] == [IP_2]
    assert sim.command("drain", subject).addresses == (IP_2,)
    assert sim.dns(WWW) == (IP_1,)
    assert sim.command("clear", subject).ok
    assert settle(sim).dns(WWW) == (IP_1, IP_2)


@pytest.mark.slow
@pytest.mark.parametrize("lb", [None, WWW])
def test_drain_covers_the_old_and_the_new_address_of_the_host(
    sim: ControllerSim, lb: str | None
) -> None:
    assert sim.command("drain", HOST, lb=lb).ok
    assert resolve_to(sim, IP_3).dns(WWW) == resolve_to(sim, IP_2, IP_3).dns(WWW) == (IP_1,)
    assert resolve_to(sim, IP_3).command("clear", HOST, lb=lb).ok
    assert [key for key in sim.state.operator.overrides if key[0]] == []
    assert resolve_to(sim, IP_2, IP_3).dns(WWW) == (IP_1, IP_2, IP_3)


@pytest.mark.parametrize(("lb", "expected"), [(None, (IP_1,)), (WWW, (IP_1, IP_2))])
def test_later_name_inherits_unless_the_command_had_lb(
    sim: ControllerSim, lb: str | None, expected: tuple[str, ...]
) -> None:
    sim.command("drain", HOST, lb=lb)
    assert reload(sim, with_host(WWW), with_host(API)).dns(API) == expected


def test_clear_of_the_address_releases_a_drain_of_the_host(sim: ControllerSim) -> None:
    sim.command("drain", HOST)
    assert sim.command("clear", IP_2).ok
    assert settle(sim).dns(WWW) == (IP_1, IP_2)


@pytest.mark.slow
@pytest.mark.parametrize("subject", [f"{HOST}:8080", f"http://{HOST}:80/", "web3.example.net:80"])
def test_other_port_protocol_or_host_selects_nothing(sim: ControllerSim, subject: str) -> None:
    assert "no endpoint matches" in sim.command("drain", subject).sentence


@pytest.mark.slow
@pytest.mark.parametrize(
    ("written", "subject"),
    [
        (f"http://{HOST}:8080/ready", HOST),
        (f"http://{HOST}:8080/ready", f"http://{HOST}:8080/ready"),
        (f"https://{HOST}/", f"https://{HOST}"),
        (f"tcp://{HOST}:25", f"{HOST}:25"),
    ],
)
def test_drain_of_an_endpoint_written_as_a_url_follows_its_host(
    tmp_path: Path, written: str, subject: str
) -> None:
    path = tmp_path / "dnslb.toml"
    path.write_text(f'[lb]\n"{WWW}" = ["tcp://{IP_1}:80", "{written}"]\n')
    config = load_config([f"-cfg={path}", "-election=singleton", "-dry-run"], {})
    sim = resolve_to(start(*config.loadbalancers), IP_2)
    assert sim.command("drain", subject).addresses == (IP_2,)
    assert resolve_to(sim, IP_2, IP_3).dns(WWW) == (IP_1,)
    assert sim.command("clear", subject).ok
    assert settle(sim).dns(WWW) == (IP_1, IP_2, IP_3)
