"""Words what the alerts say about a name that has more than one Redis primary."""

from collections.abc import Iterable, Iterator

from dnslb.api.alert_kinds import Kind
from dnslb.api.server_names import server_labels, server_of
from dnslb.api.text import join_limited
from dnslb.decide.selection.one_primary import CONFLICT_ALERT_S
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import LoadBalancerView, StatusAlert


def several_primaries_alerts(view: LoadBalancerView) -> Iterator[StatusAlert]:
    """Yield the alert for a name that publishes several primaries, or has had them for too long."""
    if labels := server_labels(view.selected_primaries, view.server_by_address):
        text = (
            f"{view.name} has several Redis primaries, and dnslb has selected more than one "
            f"({join_limited(labels, 3)}), so writes may be lost"
        )
    elif labels := server_labels(view.rival_primaries, view.server_by_address):
        selected = server_labels(view.desired, view.server_by_address)
        text = (
            f"{view.name} has had several possible Redis primaries for over "
            f"{CONFLICT_ALERT_S:g} s ({join_limited(labels, 3)}), so writes may be lost; dnslb "
            f"has selected {join_limited(selected, 3) or 'none'}"
        )
    else:
        return
    next_step = "check Sentinel, and make all but one of these servers replicas"
    if any(e.override and e.override.kind == "force-up" for e in view.endpoints):
        next_step += "; clear the force-up, which would keep even a replica in DNS"
    yield StatusAlert.new("critical", Kind.SEVERAL_PRIMARIES, view.name, text, next_step)


def with_stale_primary_note(
    message: str, next_step: str, views: Iterable[LoadBalancerView], settings: Settings
) -> tuple[str, str]:
    """Extend an alert's text and advice if a name is down although it has a superseded primary."""
    view = next((view for view in views if view.state == "down" and view.stale_primaries), None)
    if view is None:
        return message, next_step
    address = view.stale_primaries[0]
    (label,) = server_labels([address], view.server_by_address)
    note = (
        f"{label} is a Redis primary, but counts as down, because another primary superseded it "
        "and its data may be stale"
    )
    command = (
        f"dnslbctl force-up {server_of(address, view.server_by_address).removesuffix('.')} "
        f"--lb {settings.unambiguous_name(view.name)} --reason REASON --for 10m"
    )
    advice = (
        f"restore the last primary or promote a replica; to accept the data loss, run {command}"
    )
    return f"{message}. {note}", f"{advice}; {next_step}"
