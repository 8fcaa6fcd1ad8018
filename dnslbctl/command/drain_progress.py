"""Shows on a terminal what ``drain --wait`` is waiting for, since the daemon replies only once."""

import sys
import threading
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager

from dnslbctl.client import Failed
from dnslbctl.connection.session import CommandSession
from dnslbctl.text import output
lazy from dnslb.api import messages

POLL_S = 10.0


@contextmanager
def show_progress(session: CommandSession, addresses: Collection[str]) -> Iterator[None]:
    """Print the stop advice for these addresses to stderr whenever it changes, within the block."""
    has_ended = threading.Event()

    def poll() -> None:
        shown: list[str] = []
        while not has_ended.wait(POLL_S):
            try:
                advice = session.retry_client().get("/drains").value
            except Failed:
                continue  # The command itself reports an error that lasts.
            lines = progress_lines(advice, addresses)
            if lines != shown and not has_ended.is_set():
                sys.stderr.write("".join(f"{line}\n" for line in lines))
                shown = lines

    threading.Thread(target=poll, daemon=True).start()
    try:
        yield
    finally:
        has_ended.set()


def progress_lines(
    advice: Mapping[str, messages.StopAdvice], addresses: Collection[str]
) -> list[str]:
    """Return what the addresses are waiting for, apart from the TTL."""
    waiting = (own for a, own in advice.items() if a in addresses and own["state"] == "waiting")
    sentences = (own["sentence"] for own in waiting if own["cached_seconds"] is None)
    return [output.sanitize(sentence) for sentence in dict.fromkeys(sentences)]
