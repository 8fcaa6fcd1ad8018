"""Lets a new member continue the journal of the single instance that it replaces.

The member does this itself, so that the files belong to the service's user. The instance keeps its
own journal, in case the operator rolls back.
"""

import logging
import os
import shutil
from pathlib import Path

import msgspec

from dnslb.daemon.coordinators.carried_overrides import HANDOVER_FILE_NAME, Handover
from dnslb.journal.files import DIRECTORY
from dnslb.net.system.path_checks import exists, is_dir, is_file

log = logging.getLogger(__name__)


def carry_journal(member_dir: Path) -> None:
    """Copy the journal if a handover is pending, unless the member has one. Uses blocking I/O."""
    handover_path = member_dir.parent / HANDOVER_FILE_NAME
    target = member_dir / DIRECTORY
    partial_copy = member_dir / f"{DIRECTORY}.part"
    try:
        if not is_file(handover_path) or exists(target):
            return
        handover = msgspec.json.decode(handover_path.read_bytes(), type=Handover)
        source = Path(handover.state_path).with_name(DIRECTORY)
        if not is_dir(source):
            return
        if exists(partial_copy):
            shutil.rmtree(partial_copy)
        shutil.copytree(source, partial_copy, copy_function=_link_or_copy)
        partial_copy.rename(target)
    except (OSError, msgspec.DecodeError) as error:
        shutil.rmtree(partial_copy, ignore_errors=True)
        log.warning(
            "cannot copy the single instance's journal, so this member's history starts now: %s",
            error,
        )


def _link_or_copy(source: str, target: str) -> None:
    """Share a file if the file system allows it. No process appends to an earlier one's files."""
    try:
        os.link(source, target)
    except OSError:
        shutil.copy2(source, target)
