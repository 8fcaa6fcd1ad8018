"""Fixtures that the conformance suites import from other directories."""

from tests.system.named import named
from tests.system.octodns_workers import loaded_workers

__all__ = ["loaded_workers", "named"]
