"""Follows the objects of one Kubernetes discovery source, with one list and one watch.

A paged list replaces the known objects only once it is complete. The watch then applies each
change, and resumes from its last version when the server ends it. If that version has expired
(410), or a request fails, the objects are listed again after a backoff. The last complete listing
stays available throughout.
"""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

import trio

from dnslb.config.kubernetes_source import K8S_FEATURE, KubernetesSource
from dnslb.daemon.kubernetes_discovery import advice
from dnslb.daemon.kubernetes_discovery.advice import SourceProblem
from dnslb.daemon.kubernetes_discovery.objects import ApiObject, Listing, listing_of, merge_listings
from dnslb.daemon.kubernetes_discovery.requests import SourceRequest, VersionExpired, is_transient
from dnslb.errors import (
    KubernetesError,
    KubernetesInvalidResponse,
    KubernetesTemporary,
    KubernetesThrottled,
)
from dnslb.net.backoff import Backoff
from dnslb.net.kubernetes.session import ApiSession, WatchStream, require_package
from dnslb.net.kubernetes.threads import CALL_S_MAX
from dnslb.net.watchable import Watchable

if TYPE_CHECKING:
    from dnslb.net.kubernetes.connection import ApiServerConnection

RETRY = Backoff(first_s=0.25, max_s=15.0)
_RETRY_AFTER_S_MAX = 60.0
_REQUEST_S_MAX = 2 * CALL_S_MAX
"""The time limit of a request, including a credential plugin, which has no limit of its own."""
_PAGES_MAX = 1000
_SHORT_WATCHES_MAX = 3
"""The number of consecutive watches that may end early before an alert is raised."""
T = TypeVar("T")


def _connect(kubeconfig: Path | None) -> ApiServerConnection:
    require_package(K8S_FEATURE)
    from dnslb.net.kubernetes.connection import ApiServerConnection  # noqa: PLC0415 - lazy

    # The advice for a missing service account is the alert's next step, not part of the error.
    return ApiServerConnection(kubeconfig, outside_pod="")


class SourceWatch:
    """The current endpoints of one Kubernetes discovery source, kept up to date by `run`.

    ``kubeconfig`` is used if the source names none; None means the pod's service account.
    """

    def __init__(self, source: KubernetesSource, kubeconfig: Path | None = None) -> None:
        self.source = source
        path = Path(source.kubeconfig) if source.kubeconfig else kubeconfig
        self._session = ApiSession(partial(_connect, path))
        # Set whenever `listing` or `problem` may have changed, but not for other object changes.
        self.changes: Watchable[None] = Watchable(None)
        # The endpoints of each object, by name; None until the first complete list.
        self._objects: dict[str, Listing] | None = None
        self._merged: Listing | None = None
        self._failure: SourceProblem | None = None
        self._attempts = 0
        self._short_watches = 0

    @property
    def listing(self) -> Listing:
        """The endpoints as last known; empty before the first complete list."""
        if self._merged is None:
            self._merged = merge_listings(self._objects or {})
        return self._merged

    @property
    def problem(self) -> SourceProblem | None:
        """Why `listing` is empty or may be outdated; None if it is usable or still awaited."""
        if self._failure is None and self._objects is not None and not self.listing.rows:
            return advice.listing_problem(self.source, self.listing, len(self._objects))
        return self._failure

    @property
    def warning(self) -> SourceProblem | None:
        """The warning about skipped nodes or status entries, if there are any."""
        if not self.listing.skipped:
            return None
        return advice.listing_problem(self.source, self.listing, len(self._objects or ()))

    async def run(self) -> None:
        """List and watch the objects until cancelled."""
        try:
            while True:
                wait_s = 0.0
                try:
                    version = await self._list()
                    while version:
                        version = await self._watch(version)
                except KubernetesError as error:
                    self._set_failure(advice.request_problem(self.source, error))
                    # The kubeconfig may have a new server or CA by the next attempt.
                    self._session.disconnect()
                    if isinstance(error, KubernetesThrottled):
                        wait_s = min(error.retry_after_s or 0.0, _RETRY_AFTER_S_MAX)
                self._attempts += 1
                await trio.sleep(max(wait_s, RETRY.delay_s(self._attempts, random.random())))
        finally:
            self._session.disconnect()

    async def read_once(self) -> None:
        """List the objects and test the permission to watch them, for ``dnslb check``."""
        try:
            (await self._open_watch(await self._list())).close()
        except KubernetesError as error:
            self._set_failure(advice.request_problem(self.source, error))
        finally:
            self._session.disconnect()

    async def _list(self) -> str:
        """Replace the known objects with a complete list, and return its resource version."""
        objects: dict[str, Listing] = {}
        call = SourceRequest("list", self.source)
        for _ in range(_PAGES_MAX):
            page = call.decode_page(await _in_time(call, partial(self._session.request, call)))
            objects |= {one.metadata.name: listing_of(self.source, one) for one in page.items or ()}
            if not page.metadata.next_page:
                if objects != self._objects:
                    self._objects = objects
                    self._note_change()
                return page.metadata.resource_version
            call = SourceRequest("list", self.source, page.metadata.next_page)
        raise KubernetesInvalidResponse(
            f"The response to the {call} has more than {_PAGES_MAX} pages."
        )

    async def _open_watch(self, version: str) -> WatchStream:
        call = SourceRequest("watch", self.source)
        return await _in_time(call, partial(self._session.open_watch, call, version))

    async def _watch(self, version: str) -> str:
        """Apply the events of one watch; return the version to resume from, or "" to list again."""
        call = SourceRequest("watch", self.source)
        try:
            stream = await self._open_watch(version)
        except VersionExpired:
            return ""
        if self._short_watches < _SHORT_WATCHES_MAX:
            self._set_failure(None)
        try:
            while (line := await stream.next_line()) is not None:
                event, found = call.decode_event(line)
                self._apply(event, found)
                self._note_working()
                version = found.metadata.resource_version
        except KubernetesError as error:
            if not is_transient(error):
                raise
            # List the objects again. If the API server is really unavailable, that request fails
            # too and raises the alert.
            version = ""
        finally:
            stream.close()
        if stream.is_long_lived:
            self._note_working()
            return version
        self._short_watches += 1
        if self._short_watches >= _SHORT_WATCHES_MAX:
            raise KubernetesTemporary(
                f"Endpoint changes are detected late, because the {call} keeps being closed "
                "within seconds."
            )
        return ""

    def _apply(self, event: str, found: ApiObject) -> None:
        assert self._objects is not None
        name = found.metadata.name
        if event == "DELETED":
            self._objects.pop(name, None)
            self._note_change()
        elif event != "BOOKMARK":
            listing = listing_of(self.source, found)
            if listing != self._objects.get(name):
                self._objects[name] = listing
                self._note_change()

    def _note_change(self) -> None:
        self._merged = None
        self.changes.set(None)

    def _note_working(self) -> None:
        self._attempts = self._short_watches = 0
        self._set_failure(None)

    def _set_failure(self, failure: SourceProblem | None) -> None:
        if failure != self._failure:
            self._failure = failure
            self.changes.set(None)


async def _in_time(call: SourceRequest, send: Callable[[], Awaitable[T]]) -> T:
    with trio.move_on_after(_REQUEST_S_MAX):
        return await send()
    raise KubernetesTemporary(f"The {call} timed out after {_REQUEST_S_MAX:g} s.")
