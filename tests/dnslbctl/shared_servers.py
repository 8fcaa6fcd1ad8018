"""A real controller in which three servers share many names, and two of them have failed."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from dnslb.errors import CommandRefused
from dnslb.model.operator_commands import Command, CommandReply
from dnslb.model.state.decision_settings import GuardSettings
from dnslb.model.views.drain_progress import DrainProgress
from dnslb.model.views.removed_addresses import removed_addresses
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.overrides.harness import reload
from tests.dnslbctl.daemon import Daemon, running_daemon

HEALTHY = "192.0.2.1"
FAILED = ("192.0.2.2", "192.0.2.3")
MACHINES = {f"web{n}": (f"192.0.2.{n}", f"2001:db8::{n}") for n in (1, 2, 3)}


def outage(name_count: int) -> ControllerSim:
    """Return a controller that holds, for every name, the withdrawal of both failed servers."""
    names = (f"n{index:03}.example.org" for index in range(name_count))
    lbs = (make_balancer(name, HEALTHY, *FAILED, max_withdraw=0.0) for name in names)
    sim = ControllerSim(settings(*lbs, guard=GuardSettings(1.0))).start()
    sim.vote_all("up")
    sim.wait(70)
    sim.vote_all(dict.fromkeys(FAILED, "down"))
    sim.wait(5)
    return sim


def named_servers(name_count: int = 6, *failed: str, **policy: object) -> ControllerSim:
    """Return a controller whose names share the `MACHINES`, after the addresses ``failed`` did."""
    pairs = tuple((a, server) for server, addresses in MACHINES.items() for a in addresses)
    names = (f"n{index:03}.example.org" for index in range(name_count))
    lbs = (replace(make_balancer(n, *dict(pairs), **policy), server_names=pairs) for n in names)
    sim = ControllerSim(settings(*lbs, guard=GuardSettings(1.0))).start()
    sim.vote_all("up")
    sim.wait(70)
    sim.vote_all(dict.fromkeys(failed, "down"))
    sim.wait(5)
    return sim


def labelled_names(name_count: int) -> ControllerSim:
    """Return `named_servers` with labels. The first customer's name looks like markup."""
    sim = named_servers(name_count)
    lbs = []
    for index, lb in enumerate(sim.settings.loadbalancers):
        customer = f"c{index}" if index else "[b]Müller[/]"
        tier = "silver" if index % 2 else "gold"
        lbs.append(replace(lb, labels=(("customer", customer), ("tier", tier))))
    reload(sim, *lbs)
    return sim


@dataclass
class ServedController:
    sim: ControllerSim
    daemon: Daemon
    commands: list[Command]

    def undecided_ids(self) -> list[str]:
        return [c.id for c in self.sim.status.changes if c.state == "held" and not c.dropped]

    def remove(self, address: str, cached_s: float) -> None:
        """Remove an address from all names, and report that it is cached for ``cached_s``."""
        lbs = self.sim.settings.loadbalancers
        reload(
            self.sim, *(make_balancer(lb.name, *sorted({*lb.addresses} - {address})) for lb in lbs)
        )
        self.sim.command("approve", *self.undecided_ids())
        self.sim.wait(2)
        records = tuple(removed_addresses(self.sim.status)[address])
        self.daemon.fake_ops.drains = {address: DrainProgress(cached_s=cached_s, removed=records)}
        self.daemon.fake_ops.set_status(self.sim.status)

    def published(self) -> set[str]:
        return {a for lb in self.sim.status.loadbalancers.values() for a in lb.published}


@contextmanager
def serving(sim: ControllerSim, path: Path) -> Iterator[ServedController]:
    """Serve the controller's status on a control socket, and pass it `approve` and `drop`."""
    commands: list[Command] = []

    async def perform(command: Command, timeout_s: float) -> CommandReply:
        commands.append(command)
        if command.kind not in ("approve", "drop"):
            return CommandReply(True, ("recorded",))
        reply = sim.command(command.kind, *command.subjects)
        if not reply.ok:
            raise CommandRefused(reply.sentence)
        sim.wait(2)
        daemon.fake_ops.set_status(sim.status)
        return CommandReply(True, (reply.sentence,))

    with running_daemon(path, sim.status) as daemon:
        daemon.fake_ops.perform = perform
        yield ServedController(sim, daemon, commands)
