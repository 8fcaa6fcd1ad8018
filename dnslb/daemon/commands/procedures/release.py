"""The procedure of ``release``."""

from collections.abc import Iterator
from typing import override

from dnslb.daemon.commands.obstacles import IN_PROGRESS_TEXT, deletion_blocker
from dnslb.daemon.commands.procedures.base import Procedure
from dnslb.model.views.status import ControllerStatus


class Release(Procedure):
    """Releases names; ``--delete`` waits until the records are gone or something blocks that."""

    @override
    async def prepare(self) -> None:
        if self.command.delete and self.command.subjects:
            name = self.command.subjects[0]
            await self.services.check_deletion(name, self.status, self.preparation_left_s)

    @override
    def is_settled(self, status: ControllerStatus) -> bool:
        if not self.command.delete:
            return super().is_settled(status)
        return all(deletion_blocker(status, name) for name in self._pending_names(status))

    @override
    def describe(self, status: ControllerStatus) -> Iterator[str]:
        for name in self.scope.lbs:
            if name not in status.released_names:
                yield f"the records of {name} were deleted"
        for name in self._pending_names(status):
            reason = deletion_blocker(status, name) or IN_PROGRESS_TEXT
            yield f"the records of {name} are not deleted yet: {reason}"

    def _pending_names(self, status: ControllerStatus) -> list[str]:
        return [name for name in self.scope.lbs if name in status.released_names]
