"""Words the preview of a command that starts or ends maintenance. No I/O."""

from collections.abc import Iterator, Sequence

from dnslb.api.text import join_limited
from dnslb.model.operator_commands import Command
from dnslb.model.views.command_forecast import NameOutcome


def describe_alerting(command: Command, names: Sequence[NameOutcome]) -> Iterator[tuple[str, bool]]:
    """Yield each line on what the command means for alerts, and whether it is a warning."""
    listed = join_limited([outcome.name for outcome in names], 3)
    if command.kind == "maintenance":
        yield f"the downtime of {listed} pages nobody; checks and failover continue", False
        yield "a name that is still down at the end pages within a minute", False
        return
    if ended := [outcome.name for outcome in names if outcome.leaves_maintenance]:
        yield f"alerts apply again to {join_limited(ended, 3)}", False
    else:
        yield f"the alerts of {listed} are unchanged for now", False
    if down := [o.name for o in names if o.leaves_maintenance and not o.healthy_after]:
        yield f"no endpoint of {join_limited(down, 3)} is healthy, so an alert follows", True
