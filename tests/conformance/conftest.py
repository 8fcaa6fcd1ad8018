"""Fixtures that the conformance suites import from other directories."""

from tests.system.providers.octodns_workers import fast_worker_startup
from tests.system.servers.named import start_named

__all__ = ["fast_worker_startup", "start_named"]
