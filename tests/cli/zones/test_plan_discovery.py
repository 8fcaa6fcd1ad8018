"""``dnslb plan`` waits for endpoints that are discovered, and reports unusable sources."""

import json
from pathlib import Path

import pytest

from dnslb.cli.zones.plan import is_settled, run
from dnslb.decide.events_and_actions import EndpointsDiscovered
from dnslb.errors import DnslbError
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.balancers.loadbalancer import ANY_ADDRESS, EndpointSource, LoadBalancer
from dnslb.model.balancers.merge_discovered_endpoints import Target
from tests.decide.controller_sim import ControllerSim, make_endpoint, settings


def test_plan_is_not_final_before_discovered_endpoints_are_checked() -> None:
    source = EndpointSource("k8s://nodes", (make_endpoint(f"tcp://{ANY_ADDRESS}:80"),))
    sim = ControllerSim(settings(LoadBalancer("www.example.org", (), sources=(source,)))).start()
    sim.vote_all("up")
    sim.feed(EndpointsDiscovered(Discovered({source.place: (Target("192.0.2.1"),)})))
    assert (sim.status.gate, is_settled(sim.status)) == (None, False)
    sim.vote_all("down")
    assert is_settled(sim.status)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("table", "name"),
    [
        ('[lb."api.example.org"]\nendpoints-from', "api.example.org"),
        ('[discover."apps.example.org"]\nfrom', "*.apps.example.org"),
    ],
)
def test_check_fails_if_a_targets_file_is_invalid(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], table: str, name: str
) -> None:
    (tmp_path / "example.org.zone").write_text(
        "$TTL 60\n@ SOA ns admin 1 60 60 60 60\n@ NS ns\nns A 192.0.2.53\n"
    )
    (tmp_path / "targets.json").write_text('[{"targets": [')
    (tmp_path / "dnslb.toml").write_text(
        f'election = "singleton"\nprovider = "file"\nverify-servers = "off"\n'
        f'file-dir = "{tmp_path}"\nstate-dir = "{tmp_path}"\n{table} = "{tmp_path}/targets.json"\n'
    )
    flags = [f"--config={tmp_path}/dnslb.toml"]
    with pytest.raises(DnslbError, match=r"--check failed: .* could not be planned"):
        run([*flags, "--check"])
    output = capsys.readouterr().out
    assert f"{name} could not be planned" in output
    assert "nothing would change" not in output
    assert run([*flags, "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["unknown"] == [name]
