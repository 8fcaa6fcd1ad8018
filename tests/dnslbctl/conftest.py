"""Fixtures of the network tests: a dnslbctl runner, and a member that it can reach."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from dnslb.model.election.cluster import ClusterReply
from tests.dnslbctl.members import CliRunner, FakeMember, running_members
from tests.doubles.operations import FakeOperations, ep, make_lb_view, make_status


@pytest.fixture
def cli(capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> CliRunner:
    monkeypatch.delenv("DNSLB_SOCKET", raising=False)
    return CliRunner(capfd)


@pytest.fixture
def plaintext_member(tmp_path: Path) -> Iterator[FakeMember]:
    """A member without TLS, which leads."""
    status = make_status(make_lb_view("www.example.org", ep("tcp://192.0.2.1:80")))
    reply = ClusterReply(('id: "fra-1"',), {"id": "fra-1"})
    member = FakeMember(tmp_path / "p", fake_ops=FakeOperations(status, cluster_reply=reply))
    with running_members(member):
        yield member
