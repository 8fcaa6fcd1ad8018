"""The journal has no secret of a check, and still replays exactly."""

import gzip
from dataclasses import replace
from pathlib import Path

import pytest

from dnslb.control.why import why_message
from dnslb.decide.events_and_actions import EndpointsDiscovered
from dnslb.journal.files import list_journal_files
from dnslb.journal.queries import JournalArchive
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.balancers.loadbalancer import (
    ANY_ADDRESS,
    EndpointSource,
    EndpointSpec,
    LoadBalancer,
)
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.monitor import Monitor
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.journal.recorded import attach_recorder, recorded_and_replayed_lines, restart_sim

NAME, SOURCE = "www.example.org", "/etc/dnslb/web.json"
IP_1, IP_2 = "192.0.2.1", "192.0.2.2"
SECRET = "hunter"


def secret_check(place: str, host: str, secret: str) -> Monitor:
    match place:
        case "query":
            return Monitor("http", host, 80, f"/health?token={secret}")
        case "argument":
            return Monitor("exec", host, 0, f"/bin/check -H {{host}} -p {secret}")
        case "send":
            return Monitor("tcp", host, 80, send=f"AUTH {secret}\r\n")
        case _:
            headers = (("X-Api-Key", SourcedValue(secret, secret)),)
            return Monitor("http", host, 80, http=HttpOptions(headers=headers))


def fail_second_server_and_restart(sim: ControllerSim, directory: Path) -> ControllerSim:
    sim.vote_all("up")
    sim.wait(15)
    sim = restart_sim(sim, directory, "second", 1)
    sim.vote_all("up")
    sim.wait(15)
    sim.vote_all({IP_2: "down"})
    sim.wait(15)
    return sim


def assert_replays_without_secret(sim: ControllerSim, directory: Path) -> None:
    assert sim.dns(NAME) == (IP_1,)
    for file in list_journal_files(directory):
        data = gzip.decompress(file.read_bytes()) if file.suffix == ".gz" else file.read_bytes()
        assert SECRET.encode() not in data
    recorded, replayed = recorded_and_replayed_lines(directory)
    assert recorded
    assert replayed == recorded
    status, now = JournalArchive(directory).status_at(sim.now.wall)
    endpoints = why_message(status, status.loadbalancers[NAME], now)["endpoints"]
    votes = {endpoint["address"]: endpoint["votes"]["a1"]["vote"] for endpoint in endpoints}
    assert votes == {IP_1: "up", IP_2: "down"}


@pytest.mark.slow
@pytest.mark.parametrize("place", ["query", "argument", "send", "header"])
def test_configured_secret_is_not_recorded(tmp_path: Path, place: str) -> None:
    def lb_with(name: str, secret: str) -> LoadBalancer:
        endpoints = (EndpointSpec(secret_check(place, ip, secret), ip) for ip in (IP_1, IP_2))
        return make_balancer(name, *endpoints)

    lbs = lb_with(NAME, f"{SECRET}1"), lb_with("api.example.org", f"{SECRET}2")
    # A member of a cluster compares digests of its checks with the stored ones.
    sim = attach_recorder(ControllerSim(settings(*lbs, digest="d1")), tmp_path).start()
    assert_replays_without_secret(fail_second_server_and_restart(sim, tmp_path), tmp_path)


def test_query_of_a_discovered_target_is_not_recorded(tmp_path: Path) -> None:
    template = EndpointSpec(replace(Monitor("http", IP_1, 80), host=ANY_ADDRESS), ANY_ADDRESS)
    lb = LoadBalancer(NAME, (), sources=(EndpointSource(SOURCE, (template,)),))
    sim = attach_recorder(ControllerSim(settings(lb)), tmp_path).start()
    targets = tuple(Target(ip, 80, "http", f"/?token={SECRET}") for ip in (IP_1, IP_2))
    sim.feed(EndpointsDiscovered(Discovered(endpoints={SOURCE: targets})))
    assert_replays_without_secret(fail_second_server_and_restart(sim, tmp_path), tmp_path)
