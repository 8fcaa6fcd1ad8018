"""`dnslb plan --apply`: the leader applies exactly the plan shown, or refuses with a reason."""

import json
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest
import trio
from msgspec import structs

from dnslb.cli.zones import plan, plan_apply
from dnslb.cli.zones.plan_apply import (
    apply_plan,
    explain_plan_difference,
    fetch_apply_advice,
    net_changes,
    plan_id,
    validate_plan_id,
)
from dnslb.config.config import Config
from dnslb.config.load import load_config
from dnslb.control.handlers import ControlHandlers
from dnslb.control.serializers import change_message
from dnslb.control.server import ControlServer
from dnslb.errors import CommandRefused, DnslbError, LocalError
from dnslb.model.dns.records import RRsetKey
from dnslb.model.election.cluster import ClusterView
from dnslb.model.operator_commands import Approval, Command, CommandReply, OperatorState, Pause
from dnslb.model.views.status import ChangeView, ControllerStatus
from dnslb.net.listeners import open_unix_listener
from tests.doubles.operations import (
    INSTANCE_INFO,
    NOW_WALL,
    FakeOperations,
    ep,
    make_change,
    make_lb_view,
    make_status,
)
from tests.fake_clock import FakeClock
from tests.patience import WAIT_TIMEOUT_S

WWW_LB = make_lb_view("www.example.org", ep("tcp://192.0.2.1:80"))
HELD_CHANGE = make_change(state="held")


@pytest.fixture(autouse=True)
def long_advice_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(plan_apply, "ADVICE_TIMEOUT_S", WAIT_TIMEOUT_S)


class Daemon(FakeOperations):
    """A fake daemon that writes whatever is approved."""

    async def perform(self, command: Command, timeout_s: float) -> CommandReply:
        changes = tuple(
            replace(c, state="applied", applied_wall=NOW_WALL) if c.id in command.subjects else c
            for c in self.status.value.changes
        )
        self.set_status(replace(self.status.value, changes=changes))
        return await super().perform(command, timeout_s)


def make_flags(socket_path: Path, endpoint: str = "tcp://192.0.2.1:80") -> list[str]:
    values_by_flag = {
        "election": "singleton",
        "instance-id": "t1",
        "control-socket": str(socket_path),
        "provider": "file",
        "file-dir": str(socket_path.parent),
        "lb": f"www.example.org={endpoint}",
    }
    return [arg for name, value in values_by_flag.items() for arg in (f"-{name}", value)]


def make_config(socket_path: Path, endpoint: str = "tcp://192.0.2.1:80") -> Config:
    return load_config(make_flags(socket_path, endpoint), {"HOME": str(socket_path.parent)})


@asynccontextmanager
async def running_daemon(
    directory: Path, status: ControllerStatus, **kwargs: object
) -> AsyncIterator[Daemon]:
    daemon = Daemon(status, **kwargs)  # type: ignore[arg-type]
    errors: list[Exception] = []
    server = ControlServer(
        ControlHandlers(daemon, daemon, INSTANCE_INFO, FakeClock()), on_error=errors.append
    )
    listener = await open_unix_listener(directory / "s")
    async with trio.open_nursery() as nursery:
        await nursery.start(lambda **kwargs: server.serve([listener], **kwargs))
        yield daemon
        server.shutdown()
    assert errors == []


def plan_id_of(*changes: ChangeView) -> str:
    return plan_id(net_changes(map(change_message, changes)))


async def test_held_changes_are_approved_in_batches(tmp_path: Path) -> None:
    names = [f"w{index:03}.example.org" for index in range(150)]
    held_changes = [
        replace(HELD_CHANGE, id=f"{i:08x}", key=RRsetKey(n, "A")) for i, n in enumerate(names)
    ]
    async with running_daemon(tmp_path, make_status(WWW_LB, changes=tuple(held_changes))) as daemon:
        assert await apply_plan(make_config(tmp_path / "s"), plan_id_of(*held_changes)) is None
    assert [command.kind for command, _ in daemon.commands] == ["approve", "approve"]
    assert [change_id for command, _ in daemon.commands for change_id in command.subjects] == [
        change.id for change in held_changes
    ]


async def test_mismatched_plan_id_changes_nothing(tmp_path: Path) -> None:
    other_change = replace(HELD_CHANGE, after=("192.0.2.3",))
    async with running_daemon(tmp_path, make_status(WWW_LB, changes=(HELD_CHANGE,))) as daemon:
        daemon_changes = await apply_plan(make_config(tmp_path / "s"), plan_id_of(other_change))
        assert daemon_changes == net_changes([change_message(HELD_CHANGE)])
    assert daemon.commands == []


def test_plan_id_is_the_same_when_a_change_is_split_into_steps() -> None:
    """The daemon applies the additions, and holds the withdrawals."""
    full_change = make_change(before=("192.0.2.1", "192.0.2.2"), after=("192.0.2.3",))
    first_step = replace(full_change, after=("192.0.2.1", "192.0.2.2", "192.0.2.3"))
    held_step = replace(full_change, state="held", before=first_step.after)
    assert (
        plan_id_of(first_step, held_step)
        == plan_id_of(held_step, first_step)
        == plan_id_of(full_change)
    )
    assert plan_id_of(first_step) != plan_id_of(full_change)
    assert plan_id_of(full_change, replace(full_change, state="applied")) == plan_id_of(full_change)


def test_held_configuration_change_has_the_id_of_its_a_and_aaaa_changes() -> None:
    key = RRsetKey("www.example.org", "A")
    combined_change = make_change(
        state="held",
        cause="configuration",
        key=key,
        before=("192.0.2.1", "2001:db8::1"),
        after=("192.0.2.2", "2001:db8::2"),
    )
    ipv4_change = make_change(before=("192.0.2.1",), after=("192.0.2.2",))
    ipv6_change = make_change(
        key=RRsetKey(key.name, "AAAA"), before=("2001:db8::1",), after=("2001:db8::2",)
    )
    assert plan_id_of(combined_change) == plan_id_of(ipv4_change, ipv6_change)


REJECTED_STATE = OperatorState(
    rejections={HELD_CHANGE.id: Approval(HELD_CHANGE.id, "kim", NOW_WALL)}
)
FOLLOWER_VIEW = ClusterView("follower", 3, ("other", ""), ())
LEADERLESS_VIEW = ClusterView("candidate", 3, None, ())


def paused_state(scope: str) -> OperatorState:
    return OperatorState(pauses={scope: Pause(scope, "audit", "kim", NOW_WALL)})


@pytest.mark.parametrize(
    ("status", "cluster", "expected_message"),
    [
        (
            {"operator": paused_state("")},
            None,
            'kim paused DNS updates for all names (reason "audit")',
        ),
        (
            {"operator": paused_state("example.org")},
            None,
            "to resume them, run dnslbctl resume example.org",
        ),
        (
            {"operator": REJECTED_STATE},
            None,
            f"to apply it anyway, run dnslbctl approve {HELD_CHANGE.id}",
        ),
        ({"dry_run": True}, None, "restart it without --dry-run"),
        ({}, LEADERLESS_VIEW, "there is no leader"),
        ({}, FOLLOWER_VIEW, "apply the plan on the leader, other"),
    ],
)
async def test_apply_is_refused_when_the_leader_cannot_write(
    tmp_path: Path, status: dict[str, object], cluster: ClusterView | None, expected_message: str
) -> None:
    daemon_kwargs = {} if cluster is None else {"members": cluster}
    async with running_daemon(
        tmp_path, make_status(WWW_LB, changes=(HELD_CHANGE,), **status), **daemon_kwargs
    ) as daemon:
        with pytest.raises(CommandRefused) as exc_info:
            await apply_plan(make_config(tmp_path / "s"), plan_id_of(HELD_CHANGE))
    assert expected_message in str(exc_info.value)
    assert daemon.commands == []


async def test_pause_of_another_zone_does_not_block_apply(tmp_path: Path) -> None:
    status = make_status(WWW_LB, changes=(HELD_CHANGE,), operator=paused_state("example.net"))
    async with running_daemon(tmp_path, status):
        assert await apply_plan(make_config(tmp_path / "s"), plan_id_of(HELD_CHANGE)) is None


async def test_failing_change_is_reported(tmp_path: Path) -> None:
    failing_change = make_change(error="the server refused it")
    async with running_daemon(tmp_path, make_status(WWW_LB, changes=(failing_change,))):
        with pytest.raises(CommandRefused, match=r"www\.example\.org A .*\(the server refused it"):
            await apply_plan(make_config(tmp_path / "s"), plan_id_of(failing_change))


async def test_apply_without_a_running_daemon_is_an_error(tmp_path: Path) -> None:
    config = make_config(tmp_path / "s")
    with pytest.raises(LocalError, match=r"dnslb is not running \(.* socket .*\); start it"):
        await apply_plan(config, plan_id_of(HELD_CHANGE))
    assert await fetch_apply_advice(config, net_changes([change_message(HELD_CHANGE)])) is None


@pytest.mark.parametrize("text", ["", "c0ffee01", "C0FFEE01C0FF", "c0ffee01c0ff0"])
def test_invalid_plan_id_is_refused(text: str) -> None:
    with pytest.raises(CommandRefused, match="the ID that dnslb plan prints") as exc_info:
        validate_plan_id(text)
    assert ("dnslbctl approve c0ffee01" in str(exc_info.value)) == (text == "c0ffee01")


async def test_advice_depends_on_the_state_of_the_daemon(tmp_path: Path) -> None:
    local_changes = net_changes([change_message(HELD_CHANGE)])
    same_config, other_config = (
        make_config(tmp_path / "s", f"tcp://192.0.2.{i}:80") for i in (1, 2)
    )
    async with running_daemon(tmp_path, make_status(WWW_LB, changes=(HELD_CHANGE,))) as daemon:
        assert f"with --apply {plan_id(local_changes)}" in (
            await fetch_apply_advice(same_config, local_changes) or ""
        )
        daemon.set_status(replace(daemon.status.value, operator=paused_state("")))
        assert "to resume them, run dnslbctl resume" in (
            await fetch_apply_advice(same_config, local_changes) or ""
        )
        pending_change = replace(HELD_CHANGE, state="pending")
        daemon.set_status(make_status(WWW_LB, changes=(pending_change,)))
        assert "applies these changes automatically" in (
            await fetch_apply_advice(same_config, local_changes) or ""
        )
        daemon.set_status(replace(daemon.status.value, changes=()))
        assert "dnslbctl reload" in (await fetch_apply_advice(other_config, local_changes) or "")
        assert "dnslbctl why www.example.org" in await explain_plan_difference(
            same_config, local_changes, ()
        )
        daemon.set_status(replace(daemon.status.value, gate="2 agents have not reported"))
        assert "2 agents have not reported" in await explain_plan_difference(
            same_config, local_changes, ()
        )


def test_plan_comes_from_the_running_daemon_when_agents_are_remote(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """This is the case when the Go program's health agents report to etcd."""
    started_event, stop_event = threading.Event(), threading.Event()

    async def serve() -> None:
        async with running_daemon(tmp_path, make_status(WWW_LB, changes=(HELD_CHANGE,))):
            started_event.set()
            await trio.to_thread.run_sync(stop_event.wait)

    thread = threading.Thread(target=trio.run, args=(serve,))
    thread.start()
    flags = [*make_flags(tmp_path / "s"), "-agent", "fra-1", "-etcd", "http://127.0.0.1:1"]
    try:
        assert started_event.wait(WAIT_TIMEOUT_S)
        assert plan.run(flags) == 2
        output = capsys.readouterr().out
        assert output.startswith(
            "www.example.org A  (zone example.org)\n    192.0.2.1\n  - 192.0.2.2\n"
        )
        assert output.endswith(f"with --apply {plan_id_of(HELD_CHANGE)}\n")
        with pytest.raises(DnslbError, match="0123456789ab is not the ID of the current plan"):
            plan.run([*flags, "--apply", "0123456789ab"])
        assert plan.run([*flags, "--apply", plan_id_of(HELD_CHANGE)]) == 0
        capsys.readouterr()
        assert plan.run([*flags, "--json"]) == 0
        assert json.loads(capsys.readouterr().out)["changes"] == []
    finally:
        stop_event.set()
        thread.join()


async def test_discovered_name_that_the_daemon_lacks_is_a_configuration_difference(
    tmp_path: Path,
) -> None:
    config_path = tmp_path / "dnslb.toml"
    config_path.write_text(f'[lb."www.example.org"]\nendpoints-from = "{tmp_path}/web.json"\n')
    config = load_config(
        [f"-cfg={config_path}", *make_flags(tmp_path / "s")[:-2]], {"HOME": str(tmp_path)}
    )
    local_changes = net_changes([change_message(HELD_CHANGE)])
    async with running_daemon(
        tmp_path, make_status(make_lb_view("api.example.org", ep("tcp://192.0.2.1:80")))
    ):
        explanation = await explain_plan_difference(config, local_changes, ())
    assert "a different configuration for www.example.org" in explanation


async def test_changes_that_an_earlier_batch_released_are_not_approved_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One approval activates a [discover] table for all of its names."""
    held_changes = [
        replace(HELD_CHANGE, id=f"{i:08x}", key=RRsetKey(f"w{i}.example.org", "A")) for i in (1, 2)
    ]
    monkeypatch.setattr(plan_apply, "APPROVALS_MAX", 1)
    original_perform, change_ids = Daemon.perform, tuple(change.id for change in held_changes)
    monkeypatch.setattr(
        Daemon,
        "perform",
        lambda self, cmd, limit: original_perform(
            self, structs.replace(cmd, subjects=change_ids), limit
        ),
    )
    async with running_daemon(tmp_path, make_status(WWW_LB, changes=tuple(held_changes))) as daemon:
        assert await apply_plan(make_config(tmp_path / "s"), plan_id_of(*held_changes)) is None
    assert len(daemon.commands) == 1


@pytest.mark.parametrize("is_waiting", [True, False])
async def test_change_that_the_daemon_delays_does_not_block_the_others(
    is_waiting: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys
) -> None:
    failed = ep("tcp://192.0.2.2:80", "down", settles_wall=NOW_WALL + 300 if is_waiting else None)
    slow_lb = make_lb_view("slow.example.org", ep("tcp://192.0.2.1:80"), failed)
    withdrawal = make_change("c0ffee02", key=RRsetKey(slow_lb.name, "A"))
    local_status = make_status(WWW_LB, slow_lb, changes=(HELD_CHANGE, withdrawal))
    monkeypatch.setattr(plan, "_plan_locally", lambda config: (local_status, []))
    shown_id = plan_id_of(HELD_CHANGE, withdrawal)

    status = make_status(WWW_LB, slow_lb, changes=(HELD_CHANGE,))
    async with running_daemon(tmp_path, status) as daemon:
        changes = net_changes(map(change_message, local_status.changes))
        advice = await fetch_apply_advice(make_config(tmp_path / "s"), changes)
        flags = [*make_flags(tmp_path / "s"), "--apply", shown_id]
        if is_waiting:
            assert advice.endswith(f"--apply {shown_id}")
            assert await trio.to_thread.run_sync(plan.run, flags) == 0
            assert "changes slow.example.org once up-after or down-after" in capsys.readouterr().out
        else:
            assert "has a different plan" in advice
            with pytest.raises(DnslbError, match="has a different plan"):
                await trio.to_thread.run_sync(plan.run, flags)

    assert len(daemon.commands) == is_waiting
