"""Parses the keys at the top of the file that are defaults for all load balancers."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from dnslb.config.syntax.errors import ProblemCollector
from dnslb.config.syntax.toml import FromFile, TomlDocument
from dnslb.config.tables.lb_options import CA_CHECK_KINDS, LbOptions, OptionReader
from dnslb.config.tables.table_keys import DEFAULT_KEYS, RequestKeys
from dnslb.errors import Problem
from dnslb.model.balancers.loadbalancer import LoadBalancer


@dataclass(frozen=True, slots=True)
class NameDefaults:
    """The values that a load balancer gets unless it sets its own."""

    options: LbOptions = field(default_factory=LbOptions)
    ca_errors: tuple[Problem, ...] = ()
    """Why the default CA is unusable, if that fails only the load balancers that need it."""

    def apply_to(self, options: LbOptions) -> LbOptions:
        """Return a load balancer's own options, completed with the defaults."""
        return LbOptions(self.options.values | options.values)

    def errors_for(self, lb: LoadBalancer, table: Mapping[str, object]) -> tuple[Problem, ...]:
        """Return the errors that a load balancer with this table inherits."""
        if not self.ca_errors or RequestKeys.ca.key in table:
            return ()
        needs_ca = any(e.monitor.scheme in CA_CHECK_KINDS for e in lb.configured_endpoints)
        return self.ca_errors if needs_ca else ()


def read_name_defaults(
    document: TomlDocument | None, problems: ProblemCollector, *, isolates_errors: bool
) -> NameDefaults:
    """Parse the defaults, and record their errors.

    With ``isolates_errors``, an error in ``ca`` is returned instead. Its file can disappear between
    two starts, which must not stop the failover of names that do not use it.
    """
    if document is None:
        return NameDefaults()
    reader = OptionReader(problems, {}, DEFAULT_KEYS)
    options = LbOptions()
    ca_errors: tuple[Problem, ...] = ()
    for key, flag in DEFAULT_KEYS.items():
        if key not in document.values:
            continue
        errors_before = problems.error_count
        options.values |= reader.read(
            "", {key: document.values[key]}, FromFile(document, ())
        ).values
        if isolates_errors and flag is RequestKeys.ca:
            ca_errors = problems.pop_errors_after(errors_before)
    return NameDefaults(options, ca_errors)
