"""Quorum and failure tolerance: a member whose state is unknown counts as neither up nor down."""

from dataclasses import replace

import pytest

from dnslb.api.messages import Attention
from dnslb.control.watch import snapshot_chunks
from dnslbctl.console.panes import details, header_content
from dnslbctl.console.rows import RowFormatter
from dnslbctl.render.overview import overview
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.output import Terminal
from tests.control.watch_streams import watch_state
from tests.dnslbctl.console.sample_data import RAFT_VIEW
from tests.dnslbctl.console.watch_events import parse_event_data
from tests.doubles.operations import make_status


def quorum_texts(
    *peers_reached: bool | None, alerts: tuple[Attention, ...] = ()
) -> tuple[str, str]:
    """Return the header's and the pane's text, with two more voters in these states."""
    local_member, *peers = RAFT_VIEW.members[:3]
    voters = (
        local_member,
        *(replace(m, reached=r, lag=0) for m, r in zip(peers, peers_reached, strict=True)),
    )
    cluster = replace(RAFT_VIEW, members=voters)
    model = ViewModel()
    state = replace(watch_state(make_status()), cluster=cluster)
    model.apply_event(parse_event_data(b"".join(snapshot_chunks(1, state))))
    model.status["election"] = "raft"
    model.status["attention"] += alerts
    return header_and_pane_text(model)


def header_and_pane_text(model: ViewModel) -> tuple[str, str]:
    formatter = RowFormatter(model, Terminal(width=120, colour=True, unicode=True))
    header_text = "".join(text for text, _ in header_content.header_fields(formatter, 200))
    [line] = details.cluster_summary(formatter)
    return header_text, "".join(text for text, _ in line)


@pytest.mark.parametrize(
    ("peers_reached", "expected_header", "expected_pane_text"),
    [
        (
            (True, True),
            "voters 3/3, failure tolerance 1",
            "3 voters up; quorum 2, failure tolerance 1",
        ),
        (
            (True, None),
            "voters 2/3, failure tolerance 0",
            "1 unknown; quorum 2, failure tolerance 0",
        ),
        (
            (True, False),
            "voters 2/3, failure tolerance 0",
            "2 of 3 voters up; quorum 2, failure tolerance 0",
        ),
        (
            (False, None),
            "voters 1/3, quorum unconfirmed",
            "1 of 3 voters up, 1 unknown; quorum 2 unconfirmed",
        ),
        (
            (False, False),
            "voters 1/3, no quorum",
            "1 of 3 voters reachable from here; quorum 2 not met",
        ),
    ],
)
def test_unobserved_member_is_not_counted_as_up(
    peers_reached: tuple[bool | None, bool | None], expected_header: str, expected_pane_text: str
) -> None:
    header_text, pane_text = quorum_texts(*peers_reached)
    assert expected_header in header_text
    assert expected_pane_text in pane_text


def test_follower_shows_that_leader_reads_the_zones() -> None:
    model = ViewModel()
    model.apply_event(parse_event_data(b"".join(snapshot_chunks(1, watch_state(make_status())))))
    formatter = RowFormatter(model, Terminal(width=120, colour=True, unicode=True))
    for role, expected_text in (
        ("leader", "ago, 1 zone"),
        ("follower", "known only to the leader fra-2"),
    ):
        model.status["role"] = role
        model.status["leader"] = {"id": "fra-2", "address": ""}
        lines = ["".join(text for text, _ in line) for line in overview(formatter.model, formatter)]
        (last_read_line,) = (line for line in lines if line.startswith("last read"))
        assert last_read_line.endswith(expected_text)


def test_failure_tolerance_is_zero_if_voters_cannot_reach_each_other() -> None:
    kind, subject = "raft-no-reserve", "cluster"
    alert = Attention(
        severity="warning", kind=kind, subject=subject, since="", sentence="", next=""
    )
    header_text, pane_text = quorum_texts(True, True, alerts=(alert,))
    assert "voters 3/3, failure tolerance 0" in header_text
    assert "3 of 3 voters up; quorum 2, failure tolerance 0" in pane_text
