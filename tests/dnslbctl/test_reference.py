"""The reference lists every command, option, route and key."""

import re
from pathlib import Path

import pytest

from dnslb.api import messages
from dnslb.control.handlers import ControlHandlers
from dnslb.model.operator_commands import COMMAND_KINDS
from dnslbctl import cli
from dnslbctl.usage.raft_usage import COMMANDS
from tests.doubles.operations import INSTANCE_INFO, FakeOperations, make_status
from tests.fake_clock import FakeClock

REFERENCE_DIR = Path(__file__).resolve().parents[2] / "docs" / "reference"
COMMANDS_PAGE = (REFERENCE_DIR / "dnslbctl.md").read_text()
API_PAGE = (REFERENCE_DIR / "control-api.md").read_text()


@pytest.mark.parametrize("spec", cli.COMMANDS, ids=lambda spec: spec.name)
def test_every_command_is_documented_with_its_options(spec: cli.CommandSpec) -> None:
    (row,) = [
        line
        for line in COMMANDS_PAGE.splitlines()
        if line.startswith("| ") and re.search(rf"`{spec.name}[ `]", line.split(" | ")[0])
    ]
    for option in spec.options:
        if option.name != "--async":  # changing raft commands have it, which are not here yet
            assert option.name in row


def test_every_option_is_explained() -> None:
    rows = "\n".join(line for line in COMMANDS_PAGE.splitlines() if line.startswith("| `--"))
    assert [option.name for option in cli.OPTIONS if f"`{option.name}" not in rows] == []


def test_every_path_is_explained() -> None:
    operations = FakeOperations(make_status())
    routes = ControlHandlers(operations, operations, INSTANCE_INFO, FakeClock())._routes
    for path, handlers_by_method in routes._handlers_by_path.items():
        for method in handlers_by_method:
            assert f"`{method} {path.removesuffix('*')}" in API_PAGE, (method, path)


@pytest.mark.parametrize(
    "message_type",
    [
        messages.Status,
        messages.Member,
        messages.Endpoint,
        messages.Server,
        messages.ServerAvailability,
        messages.IncidentTimeline,
        messages.ProbeResult,
        messages.Change,
        messages.StandingOrder,
        messages.Why,
        messages.Agent,
        messages.Zone,
        messages.Pause,
        messages.LoadBalancerSummary,
        messages.CommandRequest,
    ],
)
def test_every_key_is_explained(message_type: type) -> None:
    assert [key for key in message_type.__annotations__ if f'"{key}"' not in API_PAGE] == []


def test_every_command_and_every_field_of_a_row_is_explained() -> None:
    assert [kind for kind in COMMAND_KINDS if f"`{kind}`" not in API_PAGE] == []
    assert ", ".join(messages.WATCH_ROW) in " ".join(API_PAGE.split())


@pytest.mark.slow
def test_every_command_suggested_in_a_message_exists() -> None:
    root = REFERENCE_DIR.parents[1]
    texts = [
        path.read_text() for name in ("dnslb", "dnslbctl") for path in (root / name).rglob("*.py")
    ]
    suggestion_pattern = re.compile(
        r"(?:[`'\":;,(]|see|or|then|by) ?dnslbctl ([a-z][a-z-]+)(?: ([a-z]+_[a-z_]+))?"
    )
    suggestions = {suggestion for text in texts for suggestion in suggestion_pattern.findall(text)}
    assert len(suggestions) > 10
    command_names = {spec.name for spec in cli.COMMANDS}
    assert {command_name for command_name, _ in suggestions} <= command_names
    assert {command for _, command in suggestions if command} <= COMMANDS.keys()
