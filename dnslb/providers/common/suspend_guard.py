"""Stops a write if the machine was suspended after the lease had been checked."""

from dnslb.errors import ProviderTemporary
from dnslb.model.current_time import Now

SUSPEND_S_MAX = 0.2
"""If the boot clock gains more than this on the monotonic clock, the machine was suspended."""


def check_not_suspended(start_time: Now, end_time: Now) -> None:
    """Raise `ProviderTemporary` if the machine was suspended between two clock readings.

    The lease keeps running down during a suspend, but the timeout that should stop a write at lease
    expiry does not.
    """
    if (end_time.boot - start_time.boot) - (end_time.mono - start_time.mono) > SUSPEND_S_MAX:
        raise ProviderTemporary(
            "nothing was written: this machine was suspended while the zone was being read, "
            "so the leader lease may have expired and another instance may be the leader"
        )
