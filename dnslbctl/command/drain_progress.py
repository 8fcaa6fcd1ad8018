"""Shows on a terminal what ``drain --wait`` is waiting for, since the daemon replies only once."""

import math
import sys
import threading
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager

from dnslbctl.client import Deadline, Failed
from dnslbctl.connection.session import CommandSession
from dnslbctl.text import output
from dnslbctl.text.streams import transient_line
lazy from dnslb.api import messages

POLL_S = 10.0
"""The time between two requests for the advice. It starts at `TICK_S`, and doubles up to this."""
TICK_S = 1.0


@contextmanager
def show_progress(session: CommandSession, addresses: Collection[str]) -> Iterator[None]:
    """Show on stderr what these addresses are waiting for, within the block.

    Each new reason gets a line. The wait for caches is a countdown, which is erased at the end.
    """
    progress = _Progress(session, addresses)
    for task in (progress.poll, progress.count_down):
        threading.Thread(target=task, daemon=True).start()
    try:
        yield
    finally:
        progress.end()


class _Progress:
    """Polls the advice and counts down in separate threads, since a request may be slow."""

    def __init__(self, session: CommandSession, addresses: Collection[str]) -> None:
        self._session = session
        self._addresses = addresses
        self._cache_expiry = Deadline(0.0)
        self._has_ended = threading.Event()
        self._output_lock = threading.Lock()

    def poll(self) -> None:
        shown: list[str] = []
        delay_s = min(TICK_S, POLL_S)
        while not self._has_ended.wait(delay_s):
            delay_s = min(2 * delay_s, POLL_S)
            try:
                advice = self._session.retry_client().get("/drains").value
            except Failed:
                continue  # The command itself reports an error that lasts.
            self._cache_expiry.renew(cached_seconds(advice, self._addresses))
            lines = progress_lines(advice, self._addresses)
            with self._output_lock:
                if lines and lines != shown and not self._has_ended.is_set():
                    with transient_line.erased():
                        sys.stderr.write("".join(f"{line}\n" for line in lines))
            shown = lines

    def count_down(self) -> None:
        while not self._has_ended.wait(TICK_S):
            left_s = self._cache_expiry.left_s
            text = ""
            if left_s > 0:
                text = f"cached responses expire in {output.format_time_left(math.ceil(left_s))}"
            with self._output_lock:
                if not self._has_ended.is_set():
                    transient_line.show(text)

    def end(self) -> None:
        with self._output_lock:
            self._has_ended.set()
            transient_line.show("")


def cached_seconds(advice: Mapping[str, messages.StopAdvice], addresses: Collection[str]) -> int:
    """Return for how long resolvers may return one of the addresses, or 0 if that is not known."""
    seconds = [advice[address]["cached_seconds"] for address in addresses if address in advice]
    return 0 if None in seconds else max(filter(None, seconds), default=0)


def progress_lines(
    advice: Mapping[str, messages.StopAdvice], addresses: Collection[str]
) -> list[str]:
    """Return what the addresses are waiting for, apart from the TTL."""
    waiting = (own for a, own in advice.items() if a in addresses and own["state"] == "waiting")
    sentences = (own["sentence"] for own in waiting if own["cached_seconds"] is None)
    return [output.sanitize(sentence) for sentence in dict.fromkeys(sentences)]
