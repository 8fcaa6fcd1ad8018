"""What another configuration would have done, and what an outage would do."""

import json
import logging
from dataclasses import replace

import pytest

from dnslb.cli.history import replay, simulate
from dnslb.cli.zones import plan
from dnslb.decide.controller import Controller
from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.errors import DnslbError
from dnslb.journal.files import DIRECTORY
from dnslb.journal.queries import JournalArchive
from dnslb.journal.what_if import outage as outage_module, simulated_controller as simulation_module
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.many_names import NAME_COUNT, A, many_names_sim
from tests.journal.recorded import attach_recorder, run_random_faults

NAMES = [f"w{i}.example.org" for i in range(1, 5)]


def addresses(name: str) -> list[str]:
    return [f"192.0.2.{name[1]}{i}" for i in (1, 2, 3)]


@pytest.fixture
def sim(tmp_path) -> ControllerSim:
    """Four names of three endpoints each, which are in DNS since now."""
    new_sim = ControllerSim(settings(*(make_balancer(name, *addresses(name)) for name in NAMES)))
    directory = tmp_path / "state" / DIRECTORY
    directory.parent.mkdir()
    attach_recorder(new_sim, directory).start()
    new_sim.vote_all("up")
    new_sim.wait(60)
    return new_sim


@pytest.fixture
def run_command(tmp_path, sim, monkeypatch, capsys):
    """Runs a command on a configuration with these options in each load balancer, as if it were
    called now in that simulation; returns its exit code and what it printed."""

    def run_command(command, *args: str, options: str = "") -> tuple[int, str]:
        tables = [
            f'[lb."{name}"]\nendpoints = {[f"tcp://{a}:80" for a in addresses(name)]}\n{options}\n'
            for name in NAMES
        ]
        path = tmp_path / "new.toml"
        path.write_text(
            'election = "singleton"\ninstance-identifier = "fra-1"\nagents = ["a1", "a2", "a3"]\n'
            "zone-sync-interval-upload = 0\n"
            f'etcd = ["http://127.0.0.1:1"]\nstate-dir = "{tmp_path / "state"}"\n' + "".join(tables)
        )
        monkeypatch.setattr("time.time", lambda: sim.now.wall)
        exit_code = command.run(["-cfg", str(path), *args])
        return exit_code, capsys.readouterr().out

    logger = logging.getLogger("dnslb")
    original_level = logger.level
    yield run_command
    logger.setLevel(original_level)  # commands silence it, and this process runs other tests, too


@pytest.mark.slow
def test_replay_with_same_configuration_yields_same_changes(tmp_path, sim, run_command) -> None:
    """This holds despite restarts, lease changes and DNS server errors."""
    began_wall = sim.now.wall
    directory = tmp_path / "state" / DIRECTORY
    last_sim = run_random_faults(sim, directory, 35, 6)
    assert (
        sum("was lost" in change.reason for change in JournalArchive(directory).changes(began_wall))
        > 3
    )
    sim.now = last_sim.now
    exit_code, text = run_command(
        replay, "--since", f"{last_sim.now.wall - began_wall:.0f}s", "--json"
    )
    rows = json.loads(text)
    assert len(rows) > 15
    assert [row for row in rows if row["real_at"] is None or row["replayed_at"] is None] == []
    assert exit_code == 0


@pytest.mark.slow
def test_replay_with_longer_down_after_skips_short_outage(sim, run_command) -> None:
    sim.vote_all({"192.0.2.11": "down"})
    sim.wait(5)
    sim.vote_all("up")
    sim.wait(60)
    exit_code, text = run_command(replay, "--since=2m", "--json", options="down-after = 10")
    assert exit_code == 2
    withdrawal = next(
        row for row in json.loads(text) if row["after"] == ["192.0.2.12", "192.0.2.13"]
    )
    assert withdrawal["real_at"]
    assert withdrawal["replayed_at"] is None


@pytest.mark.slow
def test_missing_journal_is_reported_with_its_directory(run_command, tmp_path) -> None:
    state_dir_option = f"--state-dir={tmp_path / 'unused'}"
    for command_module, *argv in ((simulate, "--down", "site:fra"), (replay,)):
        with pytest.raises(DnslbError, match=r"no journal in .*unused/journal; start the daemon"):
            run_command(command_module, state_dir_option, *argv)


@pytest.mark.slow
def test_simulated_outage_shows_withdrawals_and_held_changes(run_command) -> None:
    exit_code, text = run_command(simulate, "--down", "192.0.2.11")
    assert exit_code == 2
    assert "after 0.05 to 2.05 s  192.0.2.11 would be withdrawn from w1.example.org A; 2" in text
    assert "held" not in text
    down_args = [arg for name in NAMES for a in addresses(name)[:2] for arg in ("--down", a)]
    exit_code, text = run_command(simulate, *down_args)
    assert text.count("would be withdrawn") == 3
    assert text.count("\nheld for approval  ") == 1


@pytest.mark.slow
def test_simulate_takes_a_named_server_but_not_its_group(sim, run_command) -> None:
    pairs = (("192.0.2.11", "web1"), ("192.0.2.21", "web1"))
    lbs = (replace(lb, server_names=pairs) for lb in sim.settings.loadbalancers)
    sim.feed(SettingsChanged(settings(*lbs, servers_by_group={"web": ("web1",)})))
    sim.wait(5)
    exit_code, text = run_command(simulate, "--down", "web1")
    assert (exit_code, text.count("would be withdrawn")) == (2, 2)
    with pytest.raises(DnslbError, match="web is a group"):
        run_command(simulate, "--down", "web")


class RapidWakeController(Controller):
    """Requests wake-ups at intervals below the wall clock's resolution."""

    def deadline(self):
        assert self.status is not None
        return self.status.at.mono + 1e-9


@pytest.mark.slow
def test_simulated_time_advances_even_if_deadline_is_always_due(
    sim, run_command, monkeypatch
) -> None:
    monkeypatch.setattr(simulation_module, "Controller", RapidWakeController)
    monkeypatch.setattr(outage_module, "OUTAGE_DURATION_S", 0.5)
    monkeypatch.setattr(outage_module, "WARM_UP_S", 0.5)
    exit_code, _ = run_command(simulate, "--down", "agent:a1")
    assert exit_code == 0


@pytest.mark.slow
def test_simulated_agent_outage_does_not_change_dns(run_command) -> None:
    exit_code, text = run_command(simulate, "--down", "agent:a1", "--down=agent:a2")
    assert exit_code == 0
    assert "DNS would not change" in text
    assert "1 of 3 agents reporting (quorum 2)" in text


@pytest.mark.slow
@pytest.mark.parametrize(
    ("args", "message"),
    [
        ([], "--down is required"),
        (["--down"], "down needs a value"),
        (["--down", "192.0.2.99"], "unknown endpoint 192.0.2.99"),
        (["--down", "agent:a9"], "unknown agent a9; choose from a1, a2, a3"),
        (["--down", "site:x"], "unknown site x; none is configured"),
    ],
)
def test_invalid_simulate_arguments_give_one_error(run_command, args, message) -> None:
    with pytest.raises(DnslbError, match=message):
        run_command(simulate, *args)


@pytest.mark.slow
def test_replay_start_is_clamped_to_journal_start(sim, run_command) -> None:
    sim.vote_all({"192.0.2.11": "down"})
    sim.wait(5)
    exit_code, text = run_command(replay, "--since", "30d")
    assert exit_code == 0
    assert ": 5 identical, " in text


@pytest.mark.parametrize("command", [replay, simulate, plan])
def test_missing_configuration_error_names_the_flag(command, monkeypatch) -> None:
    for name in ("CFG", "ELECTION"):
        monkeypatch.delenv(name, raising=False)
    with pytest.raises(DnslbError, match="--config FILE is required"):
        command.run(["--down", "x"] if command is simulate else [])


def test_invalid_since_time_is_rejected(run_command) -> None:
    with pytest.raises(DnslbError, match="--since: invalid time 'soon'"):
        run_command(replay, "--since", "soon")


@pytest.mark.slow
def test_outage_is_simulated_during_a_start_only_once_the_checks_have_results(tmp_path) -> None:
    starting = attach_recorder(many_names_sim(), tmp_path).start()

    def simulate_now() -> outage_module.SimulatedOutage:
        starting.wait(1)
        state = JournalArchive(tmp_path).state_at(starting.now.wall)
        return outage_module.simulate_outage(state, starting.now.wall, [A])

    with pytest.raises(DnslbError, match="cannot simulate an outage yet: DNS updates wait"):
        simulate_now()
    starting.vote_all("up")
    assert len(simulate_now().changes) == NAME_COUNT
    assert not starting.status.has_all_names
