"""Batches zone lookups into one thread call, since a thread switch costs more than a lookup."""

from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field

import trio

from dnslb.errors import ProviderError

type LookupResult = str | ProviderError | None
type ResultsByName = dict[str, LookupResult]
type RunInThread = Callable[[Callable[[], ResultsByName]], Awaitable[ResultsByName]]
type FindZone = Callable[[str], str | None]


@dataclass(slots=True)
class _LookupBatch:
    names: dict[str, None] = field(default_factory=dict)
    results: ResultsByName = field(default_factory=dict)
    done_event: trio.Event = field(default_factory=trio.Event)


class BatchedZoneLookup:
    """Batches concurrent name-to-zone lookups, and runs them with ``run_in_thread``."""

    def __init__(self, run_in_thread: RunInThread) -> None:
        self._in_thread = run_in_thread
        self._next_batch: _LookupBatch | None = None

    async def find(self, name: str, find_zone: FindZone) -> str | None:
        """Return ``find_zone(name)``, batched with other lookups of this event loop iteration."""
        batch = self._next_batch
        if batch is not None:
            batch.names[name] = None
            await batch.done_event.wait()
        else:
            batch = self._next_batch = _LookupBatch({name: None})
            try:
                await trio.lowlevel.checkpoint()
                self._next_batch = None
                batch.results = await self._in_thread(lambda: _find_zones(batch.names, find_zone))
            finally:
                if self._next_batch is batch:
                    self._next_batch = None
                batch.done_event.set()
        if name not in batch.results:  # The task that ran the batch was cancelled, so retry.
            return await self.find(name, find_zone)
        if isinstance(result := batch.results[name], ProviderError):
            raise result
        return result


def _find_zones(names: Iterable[str], find_zone: FindZone) -> ResultsByName:
    results_by_name: ResultsByName = {}
    for name in names:
        try:
            results_by_name[name] = find_zone(name)
        except ProviderError as error:
            results_by_name[name] = error
    return results_by_name
