"""Builds the alerts about an instance that writes nothing to DNS."""

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind
from dnslb.decide.status.explanations import STORE_NEXT_STEP
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import NO_PROVIDER, AlertFacts, StatusAlert


def read_only_alerts(settings: Settings) -> list[StatusAlert]:
    """Return an alert if the settings prevent all writes: a dry run, or no provider."""
    if not settings.providers and settings.loadbalancers:
        text = "no DNS provider is configured, so health is checked but DNS is not updated"
        return [StatusAlert.new("info", NO_PROVIDER, "dnslb", text, "configure a DNS provider")]
    if settings.providers and settings.dry_run:
        text = "dry run: changes are shown but not written to DNS"
        next_step = "restart without --dry-run to write to DNS"
        return [StatusAlert.new("info", Kind.DRY_RUN, "dnslb", text, next_step)]
    return []


def fenced_out_alert(reason: str) -> StatusAlert:
    """Return the alert for an instance that stopped writing because it was fenced out."""
    text = f"this instance was fenced out and has stopped writing to DNS: {reason}"
    next_step = (
        "stop either this instance or the other writer. If the other writer is permanently "
        "gone, run dnslb fence reset ZONE --config FILE, then restart this instance"
    )
    return StatusAlert.new("critical", Kind.RESIGNED, "dnslb", text, next_step)


def state_store_alert(reason: str) -> StatusAlert:
    """Return the alert for a state store that cannot be written."""
    text = f"cannot save state, so DNS updates are blocked: {reason}"
    cause_kinds = (Kind.KUBERNETES, Kind.KUBERNETES_STATE, Kind.STATE_DIRECTORY)
    facts = AlertFacts(causes=tuple(AlertKey(kind.value, "") for kind in cause_kinds))
    return StatusAlert.new("critical", Kind.STATE_STORE, "state", text, STORE_NEXT_STEP, facts)
