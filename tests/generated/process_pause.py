"""Stops all tasks of one simulated member for a while, as SIGSTOP stops a process."""

import trio

from tests.generated.network import MEMBER


class _TaskHolder(trio.abc.Instrument):
    """Takes a member's tasks out of trio's run queue, for which trio has no public interface."""

    def __init__(self, member: str) -> None:
        self._member = member
        self._held_tasks: list[trio.lowlevel.Task] = []

    def task_scheduled(self, task: trio.lowlevel.Task) -> None:
        if task.context.get(MEMBER) == self._member:
            task._runner.runq.remove(task)
            self._held_tasks.append(task)

    def release(self) -> None:
        for task in self._held_tasks:
            task._runner.runq.append(task)


async def pause_tasks(member: str, duration_s: float) -> None:
    holder = _TaskHolder(member)
    trio.lowlevel.add_instrument(holder)
    try:
        await trio.sleep(duration_s)
    finally:
        trio.lowlevel.remove_instrument(holder)
        holder.release()
