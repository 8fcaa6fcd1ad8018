"""Fixtures of the tests with Prometheus and Alertmanager."""

from tests.system.servers.named import start_named

__all__ = ["start_named"]
