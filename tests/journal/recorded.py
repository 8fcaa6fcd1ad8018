"""A `ControllerSim` whose controller is recorded into a journal, as `JournalRecorder` would do."""

import random
from pathlib import Path

from dnslb.decide.controller import Controller
from dnslb.decide.events_and_actions import (
    Action,
    Committed,
    Event,
    LeaseChanged,
    LoopStalled,
    StateLoaded,
)
from dnslb.journal.codec.line_format import FORMAT_VERSION, HeaderLine, to_bytes
from dnslb.journal.codec.output_codec import encode_log_entry
from dnslb.journal.codec.step_encoder import StepEncoder
from dnslb.journal.files import JournalFileWriter
from dnslb.journal.replay import ReplayedStep, replay_journal
from dnslb.model.current_time import Now
from dnslb.model.dns.records import Failure
from dnslb.model.state.decision_rows import GuardState
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import ControllerStatus, LogEntry
from tests.decide.controller_sim import ControllerSim

DAY_S = 86400.0


class RecordingController:
    """A recorded controller for a `ControllerSim`.

    ``rotate`` starts a new file. If ``drops_records`` is set, nothing can be written until then.
    ``guard_updated_mono`` is when the stored state of the guard was built.
    """

    def __init__(self, directory: Path, run_id: str, now_wall: float) -> None:
        self._controller = Controller()
        self._encoder = StepEncoder()
        self._file_writer = JournalFileWriter(directory, 1 << 30, 365 * DAY_S)
        self._run_id = run_id
        self.drops_records = False
        self._guard_memory = GuardState()
        self.guard_updated_mono = 0.0
        self.rotate(now_wall, is_first=True)

    def rotate(self, now_wall: float, *, is_first: bool = False, jumped_s: float = 0.0) -> None:
        has_gap, self.drops_records = self.drops_records, False
        self._file_writer.rotate(now_wall)
        header = HeaderLine(
            FORMAT_VERSION, self._run_id, "fra-1", "0.2.0", now_wall, is_first, has_gap, jumped_s
        )
        self._write(header, *(() if is_first else self._encoder.snapshot_lines()))

    def _write(self, *lines) -> None:
        self._file_writer.enqueue(b"".join(to_bytes(line) + b"\n" for line in lines))
        self._file_writer.flush()

    def record_entry(self, entry: LogEntry) -> None:
        self._write(encode_log_entry(entry, is_controller=False))

    def step(self, event: Event, now: Now) -> list[Action]:
        match event:
            case StateLoaded(state, age_s):
                self._guard_memory, self.guard_updated_mono = (
                    state.guard,
                    now.mono - age_s,
                )
            case Committed(_, state) if state.guard is not self._guard_memory:
                self._guard_memory, self.guard_updated_mono = state.guard, now.mono
        actions = self._controller.step(event, now)
        if self.drops_records:
            self._encoder.track_state(event, now, actions)
        else:
            self._write(*self._encoder.encode(event, now, actions))
        return actions

    def deadline(self) -> float | None:
        return self._controller.deadline()

    @property
    def status(self) -> ControllerStatus | None:
        return self._controller.status


def attach_recorder(sim: ControllerSim, directory: Path, run_id: str = "first") -> ControllerSim:
    """Record the simulation's controller. Call this before `ControllerSim.start`."""
    sim.controller = RecordingController(directory, run_id, sim.now.wall)
    return sim


def restart_sim(
    sim: ControllerSim, directory: Path, run_id: str, downtime_s: float, **options
) -> ControllerSim:
    """Start a new process ``downtime_s`` after the previous one ended. No agent has reported
    to it yet.
    """
    new_sim = ControllerSim(
        sim.settings, records=sim.records, state=sim.state, markers_by_zone=sim.markers_by_zone
    )
    new_sim.now = sim.now.advanced_by(downtime_s)
    guard_age_s = new_sim.now.mono - sim.controller.guard_updated_mono
    return attach_recorder(new_sim, directory, run_id).start(guard_age_s=guard_age_s, **options)


def run_random_votes(sim: ControllerSim, duration_s: float, seed: int) -> None:
    """Run a varied history.

    Endpoints fail and recover singly and in groups, agents stop reporting, operators drain, edit
    DNS and reload, writes fail, and the lease is lost and regained.
    """
    rng = random.Random(seed)
    deadline = sim.now.mono + duration_s
    hosts = [monitor.host for monitor in sim.settings.monitors.monitors]
    names = [lb.name for lb in sim.settings.loadbalancers]
    term = 0
    while sim.now.mono < deadline:
        affected_hosts = rng.sample(hosts, rng.choice((1, 1, 1, len(hosts) // 2)))
        vote = rng.choice(("up", "up", "down", "unknown"))
        for agent in sim.settings.agents[: rng.choice((1, 3, 3))]:
            sim.vote(agent, dict.fromkeys(affected_hosts, vote))
        sim.wait(rng.random() * 8, keep_fresh=rng.random() < 0.8)
        match rng.randrange(12):
            case 0:
                sim.command("drain", rng.choice(hosts))
            case 1:
                sim.publish(rng.choice(names), "198.51.100.9")
            case 2:
                sim.lose_responses(is_applied=rng.random() < 0.5)
            case 3:
                term += 1
                sim.feed(LeaseChanged(None))
                sim.feed(LeaseChanged(sim.make_lease(term)))
            case 4:
                sim.feed(LoopStalled(rng.random() * 4, sim.now.mono))


def run_random_faults(
    sim: ControllerSim, directory: Path, round_count: int, seed: int
) -> ControllerSim:
    """Run a history with faults, and return the last process.

    Endpoints fail and recover while the process is killed, the lease changes, the event loop
    stalls, and the DNS server refuses, fails or does not respond.
    """
    rng = random.Random(seed)
    address_lists = [
        [endpoint.address for endpoint in lb.endpoints] for lb in sim.settings.loadbalancers
    ]
    hosts = [address for addresses in address_lists for address in addresses]
    votes_by_host = dict.fromkeys(hosts, "up")
    for round_index in range(round_count):
        affected_hosts = rng.choice([rng.sample(hosts, 2), rng.choice(address_lists)])
        votes_by_host |= dict.fromkeys(affected_hosts, rng.choice(["up", "up", "down"]))
        match rng.randrange(8):
            case 0 | 1 | 2:
                sim.lose_responses(is_applied=rng.random() < 0.8)
            case 3:
                sim.write_failures.append(Failure(rng.choice(["refused", "temporary"]), "no"))
            case 4:
                sim.read_failures.append(Failure("temporary", "no answer"))
        sim.vote_all(votes_by_host)
        sim.wait(rng.random() * 20)
        match rng.randrange(10):
            case 0:
                sim.command("drain", rng.choice(hosts))
            case 1:
                sim.command("clear", rng.choice(hosts))
            case 2:
                sim = restart_sim(sim, directory, str(round_index), rng.choice([0.5, 5, 100]))
                sim.vote_all(votes_by_host)
            case 3 | 4:
                sim.feed(LeaseChanged(None))
                sim.feed(LeaseChanged(sim.make_lease(round_index + 1)))
            case 5:
                sim.feed(LoopStalled(rng.random() * 4, sim.now.mono))
            case 6:
                sim.controller.rotate(sim.now.wall)
    sim.wait(60)
    return sim


class MemberPair:
    """Two cluster members, with their journals in the directories ``a`` and ``b``.

    The follower receives what the leader stores.
    """

    def __init__(self, directory: Path, settings: Settings) -> None:
        first_sim = ControllerSim(settings)
        second_sim = ControllerSim(
            settings, records=first_sim.records, markers_by_zone=first_sim.markers_by_zone
        )
        self.leader = attach_recorder(first_sim, directory / "a").start()
        self.follower = attach_recorder(second_sim, directory / "b").start(with_lease=False)
        self._replicated_commit_count = self._term = 0
        self._log_leader_election()

    def _log_leader_election(self) -> None:
        for member in (self.leader, self.follower):
            leader_entry = LogEntry(member.now.wall, "election", "m leads now", {"leader": "m"})
            member.controller.record_entry(leader_entry)

    def _replicate(self) -> None:
        if len(self.leader.commits) != self._replicated_commit_count:
            self._replicated_commit_count = len(self.leader.commits)
            self.follower.state = self.leader.state
            self.follower.feed(StateLoaded(self.leader.state, 0.0))

    def change_leader(self) -> None:
        self.leader.feed(LeaseChanged(None))
        self.leader, self.follower = self.follower, self.leader
        self._replicated_commit_count, self._term = len(self.leader.commits), self._term + 1
        self._log_leader_election()
        self.leader.feed(LeaseChanged(self.leader.make_lease(self._term)))
        self._replicate()

    def vote_all(self, votes_by_host: dict[str, str]) -> None:
        self.leader.vote_all(votes_by_host)
        self._replicate()
        self.follower.vote_all(votes_by_host)

    def wait(self, duration_s: int) -> None:
        for _ in range(duration_s):
            self.leader.wait(1)
            self._replicate()
            self.follower.wait(1)


def recorded_and_replayed_lines(directory) -> tuple[list[bytes], list[bytes]]:
    """Return the recorded decisions, and those of a new controller."""
    steps = [step for step in replay_journal(directory) if isinstance(step, ReplayedStep)]
    recorded_lines = [line for step in steps for line in step.recorded]
    return recorded_lines, [line for step in steps for line in step.actual]
