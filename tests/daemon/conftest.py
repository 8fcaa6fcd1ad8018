"""Fixtures of the daemon tests."""

from tests.config.conftest import loader

__all__ = ["loader"]
