"""The input of both pages."""

from typing import NamedTuple

from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.web.days import History


class HistoryState(NamedTuple):
    """The days of the uptime bars, as far as they are known."""

    history: History | None = None
    """None until a report has arrived."""
    problem: str = ""
    """Why the history is missing, incomplete or out of date."""


class View(NamedTuple):
    """The latest information from the daemon, and its age."""

    model: ViewModel
    uptime: HistoryState
    updated_s: float | None
    """This machine's wall clock when the daemon last sent an event; None if it never has."""
    offline: str = ""
    """Why the daemon sends no events; "" while it does."""
