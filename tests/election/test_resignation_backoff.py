"""When and for how long an instance gives up the right to write."""

from dnslb.election.resignation_backoff import (
    BACKOFF_S_MIN,
    PAUSE_S_MAX,
    ResignationBackoff,
    did_clock_jump,
)
from dnslb.model.current_time import Now


def test_resignation_back_off_doubles_up_to_a_limit_and_resets_when_stable() -> None:
    backoff, now_mono, pauses_s = ResignationBackoff(), 5.0, []
    for _ in range(2000):
        pause_s, message = backoff.record_resignation("another writer holds the fence", now_mono)
        assert message.endswith(
            f"not update DNS for {pause_s:.0f} s: another writer holds the fence"
        )
        pauses_s.append(pause_s)
        now_mono += pause_s
    assert pauses_s[:6] == [BACKOFF_S_MIN, 20, 40, 80, 160, PAUSE_S_MAX]
    assert set(pauses_s[6:]) == {PAUSE_S_MAX}
    assert backoff.record_resignation("", now_mono + 2 * PAUSE_S_MAX)[0] == BACKOFF_S_MIN


def test_wall_clock_step_is_detected_but_a_suspend_is_not_a_step() -> None:
    """Rule 1.1 of `leadership.md`."""
    start_time = Now(mono=1.0, boot=1.0, wall=1.0)
    assert did_clock_jump(start_time, Now(mono=2.0, boot=2.0, wall=3.5))
    assert did_clock_jump(start_time, Now(mono=2.0, boot=2.0, wall=0.5))
    assert not did_clock_jump(start_time, Now(mono=2.0, boot=900.0, wall=900.5))
