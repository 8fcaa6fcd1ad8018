"""An alert log for tests, with a manual clock."""

import io
import json
from dataclasses import replace
from typing import Any

from dnslb.daemon.alert_log.writer import AlertLog
from dnslb.daemon.observe.logs import set_up_logging
from dnslb.decide.controller import Controller
from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.model.current_time import Now
from dnslb.model.election.lease import Lease
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import (
    StatusAlert,
)


class AlertLogHarness:
    """An alert log whose JSON lines can be read back."""

    def __init__(self, **status: Any) -> None:
        controller = Controller()
        controller.step(SettingsChanged(Settings()), Now(0, 0, 0))
        assert controller.status is not None
        self.status = replace(controller.status, **status)
        self._stream = io.StringIO()
        set_up_logging(as_json=True, stream=self._stream)
        self.now_mono = 0.0
        self.log = AlertLog(lambda: self.now_mono)

    def publish(
        self, *alerts: StatusAlert, after_s: float = 0.0, lease: Lease | None = None
    ) -> list[dict[str, Any]]:
        """Publish a status with these alerts, and return the new lines."""
        self.now_mono += after_s
        self.log.observe(replace(self.status, attention=alerts, lease=lease))
        return self.take_lines()

    def take_lines(self) -> list[dict[str, Any]]:
        lines = self._stream.getvalue().splitlines()
        self._stream.seek(0)
        self._stream.truncate()
        return [json.loads(line) for line in lines]
