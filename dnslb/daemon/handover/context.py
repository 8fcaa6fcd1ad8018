"""The instance state and callbacks that the leader and followers need for a leadership handover."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.election.interfaces import EventRecorder, SuccessorCandidates
from dnslb.errors import CommandRefused
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import ChangeView, ConfigView
from dnslb.ports import Alerts


class WantedConfig(NamedTuple):
    """The active configuration, which the leader of ``term`` lacks."""

    term: int
    config: ConfigView


@dataclass(frozen=True, slots=True)
class HandoverContext:
    """The parts of the running instance that the leadership handover uses."""

    instance_id: str
    bundles_by_provider: Mapping[str, ProviderBundle]
    """The open providers by name; a reload changes this mapping."""
    settings: Callable[[], Settings]
    changes: Callable[[], Iterable[ChangeView]]
    """The DNS changes of the current status."""
    is_leader: Callable[[], bool]
    is_ready: Callable[[], bool]
    """Whether this instance runs with a valid configuration, and could take the lease now."""
    alerts: Alerts
    record_event: EventRecorder
    get_wanted_config: Callable[[], WantedConfig | None]
    """Returns None unless this leader should give way to a member with the active configuration."""

    async def try_hand_over(self, successors: SuccessorCandidates, member: str, cause: str) -> bool:
        """Hand the leadership over to ``member``, log the outcome, and return whether it worked."""
        try:
            successor = await successors.hand_over(member)
        except CommandRefused as refusal:
            attempt = f"{self.instance_id} tried to hand over the leadership because {cause}"
            self.record_event("transfer", f"{attempt}; the handover failed: {refusal}")
            return False
        text = f"{self.instance_id} handed the leadership over to {successor} because {cause}"
        self.record_event("transfer", text)
        return True


def error_text(errors: Mapping[str, str]) -> str:
    """Return a clause that names each unreachable provider and its error.

    A sole provider is not named.
    """
    return "; ".join(
        f"it cannot reach {f'provider {name}' if name else 'the DNS provider'}: {error}"
        for name, error in errors.items()
    )
