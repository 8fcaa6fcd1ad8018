"""Parses the ``[guard]`` table of the configuration file, which sets the withdrawal limits."""

from dnslb.config.syntax.errors import ProblemCollector, describe_value
from dnslb.config.syntax.toml import FromFile
from dnslb.config.tables.table_keys import GUARD_KEYS, read_keys
from dnslb.model.state.decision_settings import GuardSettings


def read_guard_table(table: object, origin: FromFile, problems: ProblemCollector) -> GuardSettings:
    """Parse the ``[guard]`` table.

    An invalid value is recorded as an error and keeps its default.
    """
    if not isinstance(table, dict):
        problems.error(origin.where(), f"expected a table [guard], {describe_value(table)}")
        return GuardSettings()
    message = "unknown [guard] key"
    return GuardSettings(**read_keys(table, GUARD_KEYS, origin, {}, problems, error_prefix=message))
