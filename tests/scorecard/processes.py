"""Calls a function in a forked process of its own for each argument.

`multiprocessing.Pool` does not fit. It forks its replacement workers from a thread, so a worker can
inherit a held lock, such as that of stdout, and wait for it forever. It also waits forever for the
result of a worker that was killed.
"""

import multiprocessing
from collections.abc import Callable, Iterator, Sequence
from multiprocessing.connection import Connection, wait
from typing import Any


def _send_result(function: Callable[[Any], Any], argument: Any, writer: Connection) -> None:
    writer.send(function(argument))


def map_in_processes(
    function: Callable[[Any], Any], arguments: Sequence[Any], jobs: int
) -> Iterator[Any]:
    """Yield the results as they become ready, from up to ``jobs`` processes at once."""
    context = multiprocessing.get_context("fork")
    waiting = list(arguments)
    process_by_reader = {}
    while waiting or process_by_reader:
        while waiting and len(process_by_reader) < jobs:
            argument = waiting.pop(0)
            reader, writer = context.Pipe(duplex=False)
            process = context.Process(
                name=str(argument),
                target=_send_result,
                args=(function, argument, writer),
                daemon=True,
            )
            with writer:
                process.start()
            process_by_reader[reader] = process
        for reader in wait(process_by_reader):
            yield _receive_result(reader, process_by_reader.pop(reader))


def _receive_result(reader: Connection, process: multiprocessing.Process) -> Any:
    with reader:
        try:
            result = reader.recv()
        except EOFError:
            process.join()
            raise ChildProcessError(f"{process.name} exited with {process.exitcode}") from None
    process.join()
    return result
