"""An address gets no trial for eleven minutes after it has refused one."""

import pytest

from dnslb.sources.prober.refusals import RefusalLedger, is_refusal

A, B = "192.0.2.1", "192.0.2.2"


@pytest.mark.parametrize(
    ("status", "plain_status", "is_guessed_path", "expected"),
    [
        (401, 200, False, True),
        (403, 0, False, True),
        (405, 404, False, True),
        (403, 403, True, False),
        (404, 200, False, False),
        (404, 404, True, True),
        (400, 200, False, True),
        (410, 200, True, False),
        (502, 200, True, False),
    ],
)
def test_statuses_that_are_refusals(status, plain_status, is_guessed_path, expected):
    assert (
        is_refusal(status, plain_status=plain_status, is_guessed_path=is_guessed_path) is expected
    )


def test_refusal_stops_the_trials_of_its_address_for_eleven_minutes():
    ledger = RefusalLedger()
    assert ledger.begin_trial(A, 0, 10)
    ledger.end_trial(A, 1, was_refused=True)
    assert not ledger.begin_trial(A, 660, 10)
    assert ledger.begin_trial(B, 660, 10)
    assert ledger.begin_trial(A, 661, 10)


def test_address_gets_one_trial_at_a_time():
    ledger = RefusalLedger()
    assert ledger.begin_trial(A, 0, 10)
    assert not ledger.begin_trial(A, 1, 10)
    ledger.end_trial(A, 2, was_refused=False)
    assert ledger.begin_trial(A, 2, 10)
    assert not ledger.begin_trial(A, 11, 10)
    assert ledger.begin_trial(A, 12, 10)


def test_retraction_removes_only_its_own_refusal():
    ledger = RefusalLedger()
    ledger.record_refusal(A, 0)
    ledger.record_refusal(A, 100)
    ledger.retract_refusal(A, 100)
    assert ledger.has_recent_refusal(A, 659)
    assert not ledger.has_recent_refusal(A, 660)


def test_restart_does_not_end_the_wait():
    stored = {}
    RefusalLedger(stored).record_refusal(A, 5000)
    restarted = RefusalLedger(stored)
    restarted.record_refusal(A, 0)
    restarted.retract_refusal(A, 0)
    assert restarted.has_recent_refusal(A, 659)
    assert not restarted.has_recent_refusal(A, 660)
    assert not RefusalLedger(stored).has_recent_refusal(A, 0)


def test_one_off_process_gets_no_trial():
    assert not RefusalLedger(is_one_off=True).begin_trial(A, 0, 10)
