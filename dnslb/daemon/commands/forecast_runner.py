"""Runs the forecasts of commands between the controller's passes, one at a time."""

from collections.abc import Sequence

import trio

from dnslb.decide.controller import Controller
from dnslb.model.operator_commands import Command
from dnslb.model.views.command_forecast import CommandForecast
from dnslb.net.clock import Clock

_POLL_INTERVAL_S = 0.001


class ForecastRunner:
    """Lets other tasks, and the controller's passes, run after each step of a forecast."""

    def __init__(self, controller: Controller, clock: Clock) -> None:
        self._controller = controller
        self._clock = clock
        self._lock = trio.Lock()

    async def forecast(self, commands: Sequence[Command]) -> CommandForecast:
        async with self._lock:
            steps = self._controller.forecast(commands, self._clock.now())
            while True:
                await trio.lowlevel.checkpoint()
                while self._controller.is_in_pass:  # noqa: ASYNC110 - the controller does no I/O
                    await trio.sleep(_POLL_INTERVAL_S)
                try:
                    next(steps)
                except StopIteration as stop:
                    forecast: CommandForecast = stop.value
                    return forecast
