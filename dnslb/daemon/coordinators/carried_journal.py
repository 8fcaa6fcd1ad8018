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
from dnslb.journal.outages.store import DIRECTORY as OUTAGE_DIRECTORY
from dnslb.net.system.path_checks import exists, is_dir, is_file

log = logging.getLogger(__name__)


def carry_journal(member_dir: Path) -> None:
    """Copy the journal and the outage history if a handover is pending. Uses blocking I/O."""
    for name in (DIRECTORY, OUTAGE_DIRECTORY):
        _carry_directory(member_dir, name)


def _carry_directory(member_dir: Path, name: str) -> None:
    """Copy one directory, unless the member has it."""
    handover_path = member_dir.parent / HANDOVER_FILE_NAME
    target = member_dir / name
    partial_copy = member_dir / f"{name}.part"
    try:
        if not is_file(handover_path) or exists(target):
            return
        handover = msgspec.json.decode(handover_path.read_bytes(), type=Handover)
        source = Path(handover.state_path).with_name(name)
        if not is_dir(source):
            return
        if exists(partial_copy):
            shutil.rmtree(partial_copy)
        shutil.copytree(source, partial_copy, copy_function=_link_or_copy)
        partial_copy.rename(target)
    except (OSError, msgspec.DecodeError) as error:
        shutil.rmtree(partial_copy, ignore_errors=True)
        log.warning(
            "cannot copy the single instance's %s, so this member lacks that history: %s",
            name,
            error,
        )


def _link_or_copy(source: str, target: str) -> None:
    """Share a file if the file system allows it. No process appends to an earlier one's files."""
    try:
        os.link(source, target)
    except OSError:
        shutil.copy2(source, target)
