"""Commands that are committed while a housekeeping commit of the overrides is in flight."""

import pytest

from dnslb.decide.events_and_actions import CommandReceived, SettingsChanged
from dnslb.model.operator_commands import Command, CommandKind
from dnslb.model.override_records import records_from_rows
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.overrides.harness import API, IP_1, IP_2, IP_3, WWW, restart, settle, start

IP_4 = "192.0.2.4"
ADDRESSES = (IP_1, IP_2, IP_3, IP_4)
WWW_LB, API_LB = (make_balancer(name, *ADDRESSES) for name in (WWW, API))
TICKET = 1000

pytestmark = pytest.mark.parametrize("has_failed", [False, True], ids=["stored", "failed"])


def command_behind_housekeeping(
    sim: ControllerSim, kind: CommandKind, address: str, has_failed: bool
) -> None:
    """Send a command while a housekeeping commit is held, and then complete both commits."""
    (housekeeping,) = sim.pending_commits
    (change,) = housekeeping.changes
    assert change.updated.overrides or change.removed["overrides"]
    sim.feed(CommandReceived(TICKET, Command(kind, (address,), "kim", "test")))
    assert len(sim.pending_commits) == 2
    if has_failed:
        sim.commit_errors.append("the disk is full")
    sim.finish_commits()
    assert sim.responses_by_ticket[TICKET].ok


def assert_drains(sim: ControllerSim, *addresses: str) -> None:
    """Check that exactly these drains are stored, and that DNS follows them after a restart too."""
    assert [record.selector for record in records_from_rows(sim.state.overrides)] == [*addresses]
    published = tuple(address for address in ADDRESSES if address not in addresses)
    lbs = sim.settings.loadbalancers
    assert {settle(sim).dns(lb.name) for lb in lbs} == {published}
    successor = restart(sim, *lbs)
    assert {successor.dns(lb.name) for lb in lbs} == {published}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "address", "drained"), [("clear", IP_2, ()), ("drain", IP_3, (IP_2, IP_3))]
)
def test_command_while_the_drain_of_a_later_name_is_being_stored(
    kind: CommandKind, address: str, drained: tuple[str, ...], has_failed: bool
) -> None:
    sim = start(WWW_LB)
    assert sim.command("drain", IP_2).ok
    sim.wait(10)
    sim.holds_commits = True
    sim.settings = settings(WWW_LB, API_LB)
    sim.feed(SettingsChanged(sim.settings))

    command_behind_housekeeping(sim, kind, address, has_failed)

    assert_drains(sim, *drained)


@pytest.mark.slow
@pytest.mark.parametrize("gap_s", [0, 1], ids=["same instant", "different instants"])
@pytest.mark.parametrize(
    ("kind", "address", "drained"),
    [
        ("clear", IP_2, ()),
        ("clear", IP_1, (IP_2,)),
        ("drain", IP_3, (IP_2, IP_3)),
        ("drain", IP_1, (IP_2, IP_1)),
    ],
)
def test_command_while_an_expired_drain_is_being_removed(
    kind: CommandKind, address: str, drained: tuple[str, ...], gap_s: int, has_failed: bool
) -> None:
    """At the same instant, the removal of the first record also moves the second to its key."""
    sim = start(WWW_LB)
    assert sim.command("drain", IP_1, expires_wall=sim.now.wall + 30).ok
    sim.wait(gap_s)
    assert sim.command("drain", IP_2).ok
    assert len({row.created_wall for row in sim.state.overrides.values()}) == 1 + gap_s
    sim.wait(25)
    sim.holds_commits = True
    sim.wait(6)

    command_behind_housekeeping(sim, kind, address, has_failed)

    assert_drains(sim, *drained)


def test_clear_finds_a_moved_record_although_the_clock_has_undone_the_expiry(
    has_failed: bool,
) -> None:
    sim = start(WWW_LB)
    assert sim.command("drain", IP_1, expires_wall=sim.now.wall + 30).ok
    assert sim.command("drain", IP_2).ok
    sim.wait(25)
    sim.holds_commits = True
    sim.wait(6)
    sim.now = sim.now._replace(wall=sim.now.wall - 600)

    command_behind_housekeeping(sim, "clear", IP_2, has_failed)

    assert_drains(sim, IP_1)
