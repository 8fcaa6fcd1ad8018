"""Refuses a configuration with too many endpoints, before the work that would take seconds."""

from collections.abc import Mapping

from dnslb.config.syntax.errors import ProblemCollector
from dnslb.config.tables.server_references import endpoint_reference, listed_endpoints
from dnslb.model.balancers.limits import ENDPOINTS_MAX


def enforce_endpoint_limit(count: int, problems: ProblemCollector, noun: str = "endpoints") -> None:
    """Raise `ConfigProblems`, with the errors so far, if ``count`` is too high."""
    if count > ENDPOINTS_MAX:
        problems.error("", f"more than {ENDPOINTS_MAX} {noun} are configured")
        problems.raise_if_errors()


def count_listed_servers(file_values: Mapping[str, object]) -> int:
    """Return a lower bound for a file's endpoints: the servers of each whole group in ``[lb]``.

    Unlike the exact count, it is known before any address in ``[servers]`` has been parsed.
    """
    groups = file_values.get("servers")
    lbs = file_values.get("lb")
    if not (isinstance(groups, dict) and isinstance(lbs, dict)):
        return 0
    sizes = {name: len(table) for name, table in groups.items() if isinstance(table, dict)}
    entries = (entry for lb_value in lbs.values() for _, entry in listed_endpoints(lb_value))
    references = (endpoint_reference(entry, sizes) for entry in entries)
    return sum(sizes.get(reference.text, 0) for reference in references if reference)
