"""Fixtures of the verifier's tests: in-memory servers with a running verifier, and real servers."""

from collections.abc import Callable

import pytest
import trio

from dnslb.verify.dns_query import NameServer
from tests.system.servers.named import start_named
from tests.verify.harness import VerifierHarness

__all__ = ["start_named"]

type StartVerifier = Callable[..., VerifierHarness]


@pytest.fixture
def start_verifier(nursery: trio.Nursery) -> StartVerifier:
    def start(*servers: NameServer, timeout_s: float = 60.0) -> VerifierHarness:
        harness = VerifierHarness(*servers, timeout_s=timeout_s)
        nursery.start_soon(harness.watch.run, harness.record_report)
        return harness

    return start
