"""Migrates incidents that lack the fields which their release did not store."""

from msgspec import to_builtins

from dnslb.election.migration.earlier_state import EarlierState
from dnslb.election.migration.upgrade import upgrade
from dnslb.model.state.notified_incidents import Incident


def migrated(*incidents: Incident) -> tuple[Incident, ...]:
    return upgrade(EarlierState(incidents=tuple(map(to_builtins, incidents)))).incidents
