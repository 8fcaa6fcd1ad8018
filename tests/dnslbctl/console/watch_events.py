"""Builds the watch events and previews that the console's view model receives."""

import json
from typing import Any

from dnslb.control.watch import snapshot_chunks
from dnslb.model.views.status import ControllerStatus
from dnslbctl.console.forms.preview import commands_per_choice, preview_cache_key
from dnslbctl.state.viewmodel import ViewModel
from tests.control.previews import build_preview
from tests.control.watch_streams import watch_state


def parse_event_data(event: bytes) -> dict[str, Any]:
    return json.loads(event.partition(b"data: ")[2])  # type: ignore[no-any-return]


def snapshot_event(status: ControllerStatus) -> dict[str, Any]:
    return parse_event_data(b"".join(snapshot_chunks(1, watch_state(status))))


def populate_previews(
    form: Any, model: ViewModel, status: ControllerStatus, **selected: str
) -> None:
    """Request a preview as the console does, with these options selected."""
    model.previews = {
        preview_cache_key(commands): build_preview(status, *commands)
        for commands in commands_per_choice(form, selected)
    }
