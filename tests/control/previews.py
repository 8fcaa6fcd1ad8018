"""Computes the daemon's command previews without running a daemon."""

from __future__ import annotations

from collections.abc import Mapping

from dnslb.api import messages
from dnslb.api.codec import encode
from dnslb.control.command_preview import PreviewBuilder, find_targets
from dnslb.control.request_parsing import parse_preview_request
from dnslb.control.serializers import change_message
from dnslb.model.views.status import Status
from tests.doubles.operations import NOW


def build_preview(status: Status, *requests: Mapping[str, object]) -> messages.Preview:
    """Return the preview of commands that are given together."""
    ((*commands,),) = parse_preview_request(encode({"orders": [requests]}), NOW.wall)
    targets = [target for target in find_targets(commands, status) if target is not None]
    changes = [*map(change_message, status.changes)]
    return PreviewBuilder(commands, targets, status, changes, NOW).build()
