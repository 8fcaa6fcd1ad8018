"""Fixtures of the verifier's tests: in-memory servers with a running verifier, and real servers."""

from __future__ import annotations

from collections.abc import Callable

import pytest
import trio

from dnslb.verify.dns_query import NameServer
from tests.system.named import named
from tests.verify.harness import Stage

__all__ = ["named"]

StartStage = Callable[..., Stage]


@pytest.fixture
def start_stage(nursery: trio.Nursery) -> StartStage:
    def start(*servers: NameServer, timeout_s: float = 60.0) -> Stage:
        stage = Stage(*servers, timeout_s=timeout_s)
        nursery.start_soon(stage.watch.run, stage.tell)
        return stage

    return start
