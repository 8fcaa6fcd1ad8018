"""Finds the names that ``dnslb plan`` cannot plan, because a discovery source is unusable."""

from collections.abc import Iterable

from dnslb.api.alert_kinds import Kind
from dnslb.api.messages import Attention
from dnslb.config.config import Config


def unplanned_names(config: Config, alerts: Iterable[Attention]) -> list[str]:
    """Return the names with a source that is invalid or unreadable, in whole or in part.

    ``*.DOMAIN`` stands for the names of a ``[discover]`` table.
    """
    names: set[str] = set()
    for alert in alerts:
        if alert["kind"] != Kind.ENDPOINTS_FROM or alert["severity"] == "info":
            continue
        names.update(alert["about"].get("names", ()))
        source = alert["subject"].removeprefix("names in ")
        names.update(f"*.{table.domain}" for table in config.name_tables if source in table.sources)
    return sorted(names)
