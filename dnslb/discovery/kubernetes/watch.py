"""Follows the objects of one Kubernetes discovery source, with one list and one watch.

A paged list replaces the known objects only once it is complete. The watch then applies each
change, and resumes from its last version when it ends or breaks. If that version has expired (410),
or a request fails, the objects are listed again. As in client-go, a throttled request is repeated,
and only a watch that lasts resets the backoff. The last complete listing stays available.
"""

import logging
import random
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import replace
from functools import partial

import msgspec
import trio

from dnslb.discovery.kubernetes import advice
from dnslb.discovery.kubernetes.advice import SourceProblem
from dnslb.discovery.kubernetes.objects import (
    ApiObject,
    CheckedNode,
    Listing,
    Metadata,
    listing_of,
    merge_listings,
)
from dnslb.discovery.kubernetes.requests import (
    Page,
    ResourceVersionExpired,
    SourceRequest,
    is_transient,
)
from dnslb.discovery.kubernetes.source_url import K8S_FEATURE_NAME, KubernetesSource
from dnslb.errors import (
    KubernetesError,
    KubernetesInvalidResponse,
    KubernetesRefusal,
    KubernetesTemporary,
    KubernetesThrottled,
)
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.names import plain_name
from dnslb.net.backoff import Backoff
from dnslb.net.kubernetes.kubeconfig_choice import KubeconfigSelector
from dnslb.net.kubernetes.request_response_types import ApiResponse, Request
from dnslb.net.kubernetes.session import (
    HEALTHY_WATCH_S_MIN,
    ApiSession,
    WatchStream,
    require_package,
)
from dnslb.net.kubernetes.threads import CALL_S_MAX
from dnslb.net.watchable import Watchable
lazy from dnslb.net.kubernetes.connection import ApiServerConnection

log = logging.getLogger("dnslb.daemon.discovery")

BACKOFF = Backoff(initial_s=0.25, max_s=15.0)
_RETRY_AFTER_S_MAX = 60.0
_REQUEST_TIMEOUT_S = 2 * CALL_S_MAX
"""The time limit of a request, including a credential plugin."""
_READ_ONCE_S_MAX = 60.0
_THROTTLE_RETRIES_MAX = 10
"""How often a throttled request is repeated before the list starts again."""
_RETRIES_BEFORE_ALERT = 2
"""How often it is repeated before an alert is raised."""
_PAGES_MAX = 1000
_SHORT_WATCHES_MAX = 3
"""The number of consecutive watches that may end early before an alert is raised."""


class _ShortWatchesError(KubernetesTemporary):
    """Watches keep ending early, so only the repeated lists keep the objects up to date."""


class ObjectWatch[V]:
    """The Kubernetes objects of one kind, kept up to date by `run`.

    ``decode_object`` decodes an object into its metadata and the value to keep. ``url`` is the
    configured URL, for messages. ``on_change`` is called when `objects` or `failure` has changed.
    """

    def __init__(
        self,
        source: KubernetesSource,
        kubeconfigs: KubeconfigSelector,
        decode_object: Callable[[SourceRequest, msgspec.Raw], tuple[Metadata, V]],
        url: str,
        on_change: Callable[[], None],
    ) -> None:
        self.source = source
        self._decode_object = decode_object
        self._url = url
        self._on_change = on_change
        self._kubeconfigs = kubeconfigs
        self._session = ApiSession(self._connect)
        # The source with the kubeconfig and the context that are in use, for messages.
        self.effective_source = source
        # The value of each object, by "NAMESPACE/NAME"; None until the first complete list.
        self.objects: dict[str, V] | None = None
        self.failure: SourceProblem | None = None
        # Whether the cause of `failure` is a missing permission, or an unknown kind of object.
        self.is_denied = False
        # Whether `failure` only delays changes.
        self._is_failure_only_delay = False
        # The number of attempts since a watch last stayed open; 0 while one does.
        self._attempt_count = 1
        self._short_watch_count = 0

    @property
    def current_objects(self) -> dict[str, V] | None:
        """The `objects`, or None while a request for them fails."""
        return self.objects if self.failure is None or self._is_failure_only_delay else None

    async def request(self, request: Request, body: bytes) -> ApiResponse:
        """Send another request to this API server, with the same credentials."""
        return await self._session.request(request, body)

    async def run(self) -> None:
        """List and watch the objects until cancelled."""
        resume_version = ""
        try:
            while True:
                wait_s = 0.0
                try:
                    resume_version = await self._watch_once(resume_version or await self._relist())
                except KubernetesError as error:
                    resume_version = ""
                    wait_s = _retry_after_s(error)
                    self._set_error(error)
                    # The kubeconfig may have a new server or CA by the next attempt.
                    self._session.disconnect()
                if self._attempt_count:
                    wait_s = max(wait_s, BACKOFF.delay_s(self._attempt_count, random.random()))
                await trio.sleep(wait_s)
                self._attempt_count += 1
        finally:
            self._session.disconnect()

    async def read_once(self) -> None:
        """List the objects and test the permission to watch them, for ``dnslb check``."""
        try:
            with trio.move_on_after(_READ_ONCE_S_MAX):
                (await self._open_watch(await self._relist())).close()
                self._set_failure(None)
                return
            self._set_error(KubernetesTemporary(f"Listing timed out after {_READ_ONCE_S_MAX:g} s."))
        except KubernetesError as error:
            self._set_error(error)
        finally:
            self._session.disconnect()

    def _connect(self) -> ApiServerConnection:
        """Load the client configuration. Runs in a thread."""
        require_package(K8S_FEATURE_NAME)

        path, context = self._kubeconfigs.choose(self.source.kubeconfig, self.source.context)
        self.effective_source = self.source._replace(kubeconfig=str(path or ""), context=context)
        # The advice for a missing service account is the alert's next step, not part of the error.
        return ApiServerConnection(path, outside_pod_advice="", context=context)

    async def _relist(self) -> str:
        """Replace the known objects with a complete list, and return its resource version."""
        objects_by_key: dict[str, V] = {}
        request = SourceRequest("list", self.source)
        for _ in range(_PAGES_MAX):
            try:
                page = await self._send(request, partial(self._read_page, request))
            except KubernetesInvalidResponse:
                if request.limit == 1:
                    raise
                # A few huge objects can make a page too large. Later pages grow again.
                request = replace(request, limit=1)
                continue
            decoded_items = (self._decode_object(request, item) for item in page.items or ())
            objects_by_key |= {metadata.key: value for metadata, value in decoded_items}
            if not page.metadata.next_page:
                if self.objects is None and (source := self.effective_source).context:
                    log.info(
                        "%s uses the context %r of %s", self._url, source.context, source.kubeconfig
                    )
                if objects_by_key != self.objects:
                    self.objects = objects_by_key
                    self._on_change()
                return page.metadata.resource_version
            request = replace(request, page=page.metadata.next_page, limit=2 * request.limit)
        raise KubernetesInvalidResponse(
            f"The response to the {request} has more than {_PAGES_MAX} parts."
        )

    async def _read_page(self, request: SourceRequest) -> Page:
        return request.decode_page(await self._session.request(request))

    async def _open_watch(self, version: str) -> WatchStream:
        request = SourceRequest("watch", self.source)
        return await self._send(request, partial(self._session.open_watch, request, version))

    async def _send[T](self, request: SourceRequest, send: Callable[[], Awaitable[T]]) -> T:
        """Send a request, and repeat it while the API server throttles it."""
        for retry_count in range(_THROTTLE_RETRIES_MAX):
            try:
                return await _with_timeout(request, send)
            except KubernetesThrottled as error:
                if retry_count >= _RETRIES_BEFORE_ALERT:
                    self._set_error(error)
                backoff_s = BACKOFF.delay_s(retry_count + 1, random.random())
                await trio.sleep(max(_retry_after_s(error), backoff_s))
        return await _with_timeout(request, send)

    async def _watch_once(self, resource_version: str) -> str:
        """Apply the events of one watch; return the version to resume from, or "" to list again."""
        try:
            stream = await self._open_watch(resource_version)
        except ResourceVersionExpired:
            return ""
        if self._short_watch_count < _SHORT_WATCHES_MAX:
            self._set_failure(None)
        self._short_watch_count += 1
        failure = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._mark_watch_healthy)
            try:
                resource_version = await self._apply_events(stream, resource_version)
            except KubernetesError as error:
                failure = error
                resource_version = ""
            finally:
                stream.close()
            nursery.cancel_scope.cancel()
        # After a transient error, list again. If the API server is really unavailable, that request
        # fails too and raises the alert.
        if failure is not None and not is_transient(failure):
            raise failure
        if self._short_watch_count >= _SHORT_WATCHES_MAX:
            request = SourceRequest("watch", self.source)
            raise _ShortWatchesError(
                f"Endpoint changes are detected late, because the {request} "
                "keeps being closed within seconds."
            )
        return resource_version

    async def _apply_events(self, stream: WatchStream, resource_version: str) -> str:
        """Apply events until the stream ends or breaks, and return the last version."""
        request = SourceRequest("watch", self.source)
        while True:
            try:
                line = await stream.next_line()
            except KubernetesTemporary:
                return resource_version  # Only the connection was lost.
            if line is None:
                return resource_version
            event_type, raw_object = request.decode_event(line)
            metadata, value = self._decode_object(request, raw_object)
            self._apply_event(event_type, metadata.key, value)
            resource_version = metadata.resource_version

    async def _mark_watch_healthy(self) -> None:
        await trio.sleep(HEALTHY_WATCH_S_MIN)
        self._attempt_count = self._short_watch_count = 0
        self._set_failure(None)

    def _apply_event(self, event_type: str, key: str, value: V) -> None:
        assert self.objects is not None
        if event_type == "DELETED":
            self.objects.pop(key, None)
            self._on_change()
        elif event_type != "BOOKMARK" and value != self.objects.get(key):
            self.objects[key] = value
            self._on_change()

    def _set_error(self, error: KubernetesError) -> None:
        self.is_denied = isinstance(error, KubernetesRefusal) and error.status in (403, 404)
        self._is_failure_only_delay = isinstance(error, _ShortWatchesError)
        self._set_failure(advice.request_problem(self._url, self.effective_source, error))

    def _set_failure(self, failure: SourceProblem | None) -> None:
        if failure != self.failure:
            self.failure = failure
            self._on_change()


class SourceWatch(ObjectWatch[Listing]):
    """The current endpoints of one Kubernetes discovery source, kept up to date by `run`."""

    def __init__(self, source: KubernetesSource, kubeconfigs: KubeconfigSelector) -> None:
        super().__init__(source, kubeconfigs, _decode_listing, source.place, self._signal_change)
        # The names that use this source, and those of them that are CNAMEs.
        self.own_names: frozenset[str] = frozenset()
        self._cname_lb_names: list[str] = []
        self._nodes_by_ip: dict[str, CheckedNode] = {}
        # Set whenever `listing` or `problem` may have changed, but not for other object changes.
        self.change_signal: Watchable[None] = Watchable(None)
        self._merged_listing: Listing | None = None

    def set_loadbalancers(self, lbs: Iterable[LoadBalancer]) -> None:
        """Tell the watch which of the configured load balancers use its source."""
        source_lbs = [lb for lb in lbs if self.source.place in lb.places]
        self.own_names = frozenset(plain_name(lb.name) for lb in source_lbs)
        self._cname_lb_names = [lb.name for lb in source_lbs if lb.policy.is_cname]
        self._signal_change()

    @property
    def listing(self) -> Listing:
        """The endpoints as last known; empty before the first complete list."""
        if self._merged_listing is None:
            self._merged_listing = merge_listings(self.objects or {}, self.own_names)
        return self._merged_listing

    @property
    def nodes_by_address(self) -> Mapping[str, CheckedNode]:
        """The nodes, by the internal address at which they are checked."""
        self._nodes_by_ip = self._nodes_by_ip or {node.host: node for node in self.listing.nodes}
        return self._nodes_by_ip

    @property
    def problem(self) -> SourceProblem | None:
        """The reason that `listing` is empty or may be stale; None if it is usable or pending."""
        if self.failure is None and self.objects is not None and not self.listing.rows:
            return self._listing_problem(object_count=len(self.objects))
        return self.failure

    def warnings(self, watches_by_url: Mapping[str, SourceWatch]) -> list[SourceProblem]:
        """Return the warnings and then the notices of a source that works, given all sources."""
        warnings = list(advice.status_warnings(self.source, self.listing, self._cname_lb_names))
        if self.nodes_by_address:
            nodes_by_source = {url: watch.nodes_by_address for url, watch in watches_by_url.items()}
            warnings += advice.shared_address_warning(self.source.place, nodes_by_source)
        if self.listing.skip_reasons:
            warnings.append(self._listing_problem(object_count=0))
        return sorted(warnings, key=lambda warning: warning.severity == "info")

    def _listing_problem(self, object_count: int) -> SourceProblem:
        url = self.source.place
        return advice.listing_problem(url, self.effective_source, self.listing, object_count)

    def _signal_change(self) -> None:
        self._merged_listing = None
        self._nodes_by_ip = {}
        self.change_signal.set(None)


def _decode_listing(request: SourceRequest, raw_object: msgspec.Raw) -> tuple[Metadata, Listing]:
    api_object = request.decode(raw_object, ApiObject)
    return api_object.metadata, listing_of(request.source, api_object)


def _retry_after_s(error: KubernetesError) -> float:
    wait_s = error.retry_after_s if isinstance(error, KubernetesThrottled) else None
    return min(wait_s or 0.0, _RETRY_AFTER_S_MAX)


async def _with_timeout[T](request: SourceRequest, send: Callable[[], Awaitable[T]]) -> T:
    with trio.move_on_after(_REQUEST_TIMEOUT_S):
        return await send()
    raise KubernetesTemporary(f"The {request} timed out after {_REQUEST_TIMEOUT_S:g} s.")
