"""Fetches the daemon's previews for the open form, and keeps them current."""

import asyncio
from collections.abc import Mapping, Sequence

from textual.app import App

from dnslbctl.client import Failed, Unreached
from dnslbctl.console import background
from dnslbctl.console.feed import StateFeed
from dnslbctl.console.forms.base import Command, Form
from dnslbctl.console.forms.preview import UNKNOWN_PREVIEW, commands_per_choice, preview_cache_key
from dnslbctl.console.screens.form import FormScreen

PREVIEW_TIMEOUT_S = 1.0
"""Seconds to wait for the daemon's preview of a command.

After that, the command's form opens without the preview.
"""
_PREVIEW_PAUSE_FACTOR = 5
_SLOW_PREVIEW_S = 0.3
"""A preview that took longer is refreshed only after `_PREVIEW_PAUSE_FACTOR` times its duration.

A preview of hundreds of names would otherwise keep the daemon busy while its form is open.
"""


class PreviewFetcher:
    """Fills `ViewModel.previews`, with at most one request in flight."""

    def __init__(self, app: App[None], feed: StateFeed) -> None:
        self._app = app
        self._feed = feed
        self._form: Form | None = None
        self._values: Mapping[str, str] = {}
        self._requested: list[Sequence[Command]] = []
        """The commands in the last request."""
        self._is_fetching = False
        self._is_outdated = False
        self._is_missing = False
        """Whether the form lacks the preview for its current values."""
        self._pause_end_s = 0.0

    async def start(self, form: Form) -> None:
        """Fetch the previews of a form that is about to open, but wait only briefly."""
        self._feed.model.previews.clear()
        self._form = form
        self._values = {}
        try:
            await asyncio.wait_for(self._fetch(form), PREVIEW_TIMEOUT_S)
        except TimeoutError:
            self._requested = []  # `observe` then repeats the request, once the form is open.

    def observe(self, form: Form, values: Mapping[str, str], *, is_missing: bool) -> None:
        """Take note of the form's values, and request the preview for a new choice."""
        self._values = values
        self._is_missing = is_missing
        if is_missing and form.preview_commands(values) not in self._requested:
            self.refresh(is_outdated=True)

    def refresh(self, *, is_outdated: bool) -> None:
        """Fetch the previews again if they are outdated, now or since an earlier call."""
        self._is_outdated |= is_outdated
        if self._is_due() and not self._is_fetching:
            self._is_fetching = True
            background.spawn(self._app, self._fetch_until_current)

    def _is_due(self) -> bool:
        return self._is_outdated and (self._is_missing or self._feed.now_s() >= self._pause_end_s)

    async def _fetch_until_current(self) -> None:
        while self._is_due() and isinstance(screen := self._app.screen, FormScreen):
            self._is_outdated = False
            await self._fetch(screen.form)
            screen.reevaluate()
        self._is_fetching = False

    async def _fetch(self, form: Form) -> None:
        commands = self._requested = [*commands_per_choice(form, self._values)]
        if not commands:
            return
        start_s = self._feed.now_s()
        try:
            previews = (await self._feed.connection.post("/preview", {"orders": commands})).value
        except Unreached:
            return  # Show no error, because the banner already reports the lost connection.
        except Failed:
            previews = [UNKNOWN_PREVIEW] * len(commands)
        if form is not self._form:
            return  # The user has opened another form meanwhile.
        duration_s = self._feed.now_s() - start_s
        is_slow = duration_s > _SLOW_PREVIEW_S
        self._pause_end_s = start_s + _PREVIEW_PAUSE_FACTOR * duration_s if is_slow else 0.0
        keys = map(preview_cache_key, commands)
        self._feed.model.previews = dict(zip(keys, previews, strict=True))
