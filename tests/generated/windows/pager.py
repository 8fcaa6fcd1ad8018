"""What the operator has learned from the notifications."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

type Message = Mapping[str, Any]


@dataclass(eq=False)
class Page:
    title: str
    rang_at: float = 0
    words: set[str] = field(default_factory=set)
    """The words of the messages for which the pager rang."""
    stages: set[bool] = field(default_factory=set)
    """The values of ``worsened`` for which it rang. It drops other messages as duplicates."""
    down_count: int = 0
    """How many names were down by the last of those messages, if it had too many to list them."""


class Pager:
    def __init__(self, notifications: Sequence[tuple[float, Message]]) -> None:
        self._notifications = notifications
        self._read_count = 0
        self._pages_by_id: dict[str, Page] = {}
        self.open_pages = self._pages_by_id.values()

    def read(self) -> list[Page]:
        """Take in the new messages, and return the pages that rang."""
        ringing = []
        for at, message in self._notifications[self._read_count :]:
            if message["state"] == "resolved":
                self._pages_by_id.pop(message["id"], None)
            elif message["severity"] == "critical":
                page = self._pages_by_id.setdefault(message["id"], Page(message["title"]))
                if message["worsened"] not in page.stages:
                    page.stages.add(message["worsened"])
                    page.rang_at = at
                    page.words |= _words_of(message)
                    page.down_count = _down_count(message)
                    ringing.append(page)
        self._read_count = len(self._notifications)
        return ringing

    def has_page_with(self, *words: str) -> bool:
        return any(page.words.issuperset(words) for page in self.open_pages)

    def has_outage_page(self, since: float) -> bool:
        return any(p.title.startswith("outage ") and p.rang_at >= since for p in self.open_pages)

    def has_message_with(self, *words: str, since: float) -> bool:
        """Return whether a warning or a page with these words has arrived since a time."""
        return any(
            at >= since and message["state"] == "firing" and _words_of(message).issuperset(words)
            for at, message in self._notifications
        )


def _down_count(message: Message) -> int:
    """Return 5 for a summary with "a, b, c and 2 other names are down", and 0 without a count."""
    match = re.search(r"so ((?:\S+, )*\S+) and (\d+) other names? are down", message["summary"])
    return len(match[1].split(", ")) + int(match[2]) if match else 0


def _words_of(message: Message) -> set[str]:
    """Return the words of a message, without its impact, which is about all incidents."""
    text = message["text"].replace(message["impact"], "")
    return set(re.findall(r"\w+(?:\.\w+)*", text))
