"""`MonitorVote`: how consecutive check results change the reported state of an endpoint."""

from collections.abc import Iterator

import pytest

from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from dnslb.sources.prober.result import PASS_RESULT, failed, inconclusive
from dnslb.sources.prober.scheduling.vote import FAILING_STATES, MonitorVote

RESULTS_BY_SYMBOL = {"+": PASS_RESULT, "-": failed("bad response"), "?": inconclusive("no memory")}


def votes_after_each(result_symbols: str, rise: int, fall: int) -> Iterator[MonitorVote]:
    vote = MonitorVote(Monitor("tcp", "192.0.2.1", 80, rise=rise, fall=fall), 0.0)
    for now, symbol in enumerate(result_symbols):
        vote.record_result(RESULTS_BY_SYMBOL[symbol], now, now)
        yield vote


def vote_symbols(result_symbols: str, *, rise: int = 2, fall: int = 2) -> str:
    """Return the vote after each result: u(p), d(own) or ``?``.

    A result is ``+`` (passed), ``-`` (failed) or ``?`` (inconclusive).
    """
    symbols_by_vote = {UP: "u", DOWN: "d", UNKNOWN: "?"}
    return "".join(
        symbols_by_vote[vote.value] for vote in votes_after_each(result_symbols, rise, fall)
    )


@pytest.mark.parametrize(
    ("result_symbols", "expected_votes"),
    [
        ("+", "u"),  # the very first good check votes up at once
        ("-", "?"),  # the very first bad one does not vote down
        ("--", "?d"),
        ("-+", "?u"),
        ("+-", "uu"),
        ("+--", "uud"),
        ("+-+-+-", "uuuuuu"),  # not in a row
        ("--+", "?dd"),
        ("--++", "?ddu"),
        ("--+-++", "?ddddu"),
        ("+?", "u?"),
        ("+?+", "u?u"),
        ("+?-", "u??"),
        ("+?--", "u??d"),
        ("+-?-", "uu?d"),  # an inconclusive check is no pass
        ("+-?+-", "uu?uu"),
        ("--?-", "?d?d"),
        ("--?+", "?d??"),  # and forgives nothing
        ("--?++", "?d??u"),
        ("--?+?++", "?d????u"),
        ("?", "?"),
        ("?+", "?u"),
    ],
)
def test_rise_2_fall_2_needs_two_consecutive_results_to_change_vote(
    result_symbols: str, expected_votes: str
) -> None:
    assert vote_symbols(result_symbols) == expected_votes


def test_rise_and_fall_of_one_change_vote_immediately() -> None:
    assert vote_symbols("-+-+", rise=1, fall=1) == "dudu"


def test_rise_or_fall_of_four_needs_four_consecutive_results() -> None:
    assert vote_symbols("+----", fall=4) == "uuuud"
    assert vote_symbols("--++++", rise=4) == "?ddddu"


def test_is_failing_while_the_next_check_may_tip_the_vote() -> None:
    failing_flags = [
        vote.state in FAILING_STATES for vote in votes_after_each("-+----?", rise=2, fall=3)
    ]
    assert failing_flags == [True, False, True, True, False, False, False]
