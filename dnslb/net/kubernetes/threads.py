"""Runs blocking calls in threads, and abandons them when the calling task is cancelled."""

import threading
from collections.abc import Callable

import trio

from dnslb.net.clock import boot_s, mono_s

CALL_S_MAX = 10.0


class CancellableCall:
    """The cancellation state of one blocking call, shared by its thread and the waiting task.

    Once the call is abandoned, it does not start, and any resource that it holds is released.
    ``deadline_boot`` is its deadline on the boot clock.
    """

    def __init__(self, deadline_boot: float) -> None:
        self.deadline_boot = deadline_boot
        self._lock = threading.Lock()
        self._is_abandoned = False
        self._release_callback: Callable[[], None] | None = None

    @property
    def remaining_s(self) -> float:
        """The seconds until the deadline, or 0 if the call has been abandoned."""
        with self._lock:
            return 0.0 if self._is_abandoned else max(0.0, self.deadline_boot - boot_s())

    def abandon(self) -> None:
        """Mark the call as abandoned, and release the resource that it holds."""
        with self._lock:
            self._is_abandoned = True
            release, self._release_callback = self._release_callback, None
        if release is not None:
            release()

    def on_abandon(self, release: Callable[[], None]) -> None:
        """Have ``release`` called once, from either thread, when the call is abandoned."""
        with self._lock:
            if not self._is_abandoned:
                self._release_callback = release
                return
        release()


def make_cancellable_call() -> CancellableCall:
    """Return a `CancellableCall` with the current scope's deadline, at most `CALL_S_MAX` away."""
    remaining_s = trio.current_effective_deadline() - mono_s()
    return CancellableCall(boot_s() + min(CALL_S_MAX, remaining_s))


async def run_in_thread[T](
    func: Callable[[], T], limiter: trio.CapacityLimiter, call_state: CancellableCall
) -> T:
    try:
        return await trio.to_thread.run_sync(func, abandon_on_cancel=True, limiter=limiter)
    except trio.Cancelled:
        call_state.abandon()
        raise
