"""Asks the other replicas which DNS providers they can reach, and hands the Lease over to one.

Replicas cannot connect to each other, and their Role covers only one Lease and one ConfigMap. So
the holder puts its request in an annotation on the Lease, and each replica that reaches a provider
adds an annotation with its reply. The holder removes all of them after reading the replies.

Every write to the Lease restarts the time that replicas wait for it to expire. A replica therefore
replies to each request only once, and only if it came from the current holder.
"""

import logging
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from itertools import count

import msgspec
import trio

from dnslb.election.interfaces import ProbeProviders
from dnslb.election.kubernetes.api_codec import (
    JsonValue,
    KubernetesObject,
    KubernetesObjectApi,
    ObjectKind,
)
from dnslb.election.kubernetes.cluster_status import instance_id_of
from dnslb.election.kubernetes.elector import KubernetesElector, LeaseIdentity
from dnslb.errors import KubernetesConflict, KubernetesError
from dnslb.model.election.successor_probe_messages import (
    PROBE_REPLY_WAIT_S_MAX,
    PROBE_TIMEOUT_S,
    ProbeReply,
    ProbeRequest,
)

# this logger name appears in JSON logs
log = logging.getLogger("dnslb.election.kubernetes.successors")

REQUEST = "dnslb-probe"
"""The key of the Lease annotation in which the leader asks the other replicas to probe the
providers.

Each replica replies in an annotation with this key plus a dash and the replica's nonce.
"""
_REPLY_WAIT_S = (PROBE_REPLY_WAIT_S_MAX + PROBE_TIMEOUT_S) / 2
_LEASE_UPDATE_TIMEOUT_S = 2.0

type Annotations = Mapping[str, JsonValue]


@dataclass(frozen=True, slots=True)
class _ProbeRequestAnnotation:
    holder: str
    number: int
    request: ProbeRequest


@dataclass(frozen=True, slots=True)
class _ProbeReply:
    identity: str
    reply: ProbeReply


@dataclass(eq=False)
class LeaseSuccessorProber:
    """Implements `dnslb.election.interfaces.SuccessorCandidates`. Run `serve` on every replica."""

    others = 2
    """The assumed number of other replicas, among which the rate limit for provider probes is
    divided.

    The real number is unknown, because a replica is invisible until it replies.
    """

    identity: LeaseIdentity
    client: KubernetesObjectApi
    elector: KubernetesElector
    probe_providers: ProbeProviders
    _request_numbers: Iterator[int] = field(default_factory=lambda: count(1), init=False)

    async def request_probes(self, request: ProbeRequest) -> Mapping[str, ProbeReply]:
        probe = _ProbeRequestAnnotation(self.identity.holder, next(self._request_numbers), request)
        decoded_replies: list[_ProbeReply | None] = []

        def post_request(lease: KubernetesObject) -> Annotations | None:
            is_holder = _holder_identity(lease) == probe.holder
            return {**_non_probe_annotations(lease), REQUEST: _encode(probe)} if is_holder else None

        def collect_replies(lease: KubernetesObject) -> Annotations | None:
            if _probe_request_of(lease) != probe:
                return None
            reply_keys = (key for key in _annotations(lease) if key.startswith(f"{REQUEST}-"))
            decoded_replies[:] = [_decode_annotation(lease, key, _ProbeReply) for key in reply_keys]
            return _non_probe_annotations(lease)

        await self._update_lease(post_request)
        await trio.sleep(_REPLY_WAIT_S)
        await self._update_lease(collect_replies)
        replies = {entry.identity: entry.reply for entry in decoded_replies if entry is not None}
        return dict(sorted(replies.items()))

    async def hand_over(self, member: str) -> str:
        await self.elector.hand_over(member)
        return instance_id_of(member)

    async def serve(self) -> None:
        """Reply to probe requests from the Lease holder, until cancelled."""
        watched_lease = self.elector.watched_lease
        last_request = None
        while True:
            revision = watched_lease.revision
            probe = None if watched_lease.value is None else _probe_request_of(watched_lease.value)
            if probe is not None and probe != last_request and probe.holder != self.identity.holder:
                last_request = probe
                await self._post_reply(probe)
            await watched_lease.wait_changed(revision)

    async def _post_reply(self, probe: _ProbeRequestAnnotation) -> None:
        reply = await self.probe_providers(probe.request)
        key = f"{REQUEST}-{self.identity.nonce}"
        text = _encode(_ProbeReply(self.identity.holder, reply))

        def add_reply(lease: KubernetesObject) -> Annotations | None:
            return {**_annotations(lease), key: text} if _probe_request_of(lease) == probe else None

        if any(reply.successes.values()):
            await self._update_lease(add_reply)

    async def _update_lease(self, edit: Callable[[KubernetesObject], Annotations | None]) -> None:
        """Replace the Lease's annotations with the result of ``edit``, unless that is None.

        A failure only loses this round's replies; the elector alerts if the API server keeps
        failing.
        """
        failure = "timed out"
        with trio.move_on_after(_LEASE_UPDATE_TIMEOUT_S):
            while True:
                try:
                    lease = await self.client.read(ObjectKind.LEASE, self.identity.name)
                    if lease is not None and (annotations := edit(lease)) is not None:
                        await self.client.replace(_annotate(lease, annotations), lease.payload)
                    return
                except KubernetesConflict:
                    await trio.sleep(0.05)
                except KubernetesError as error:
                    failure = f"failed: {error}"
                    break
        log.warning(
            "cannot find out which instances can reach the DNS providers: reading or updating "
            "the Lease, where they report this, %s",
            failure,
        )


def _holder_identity(lease: KubernetesObject) -> JsonValue:
    return lease.payload.get("holderIdentity")


def _metadata(lease: KubernetesObject) -> Annotations:
    metadata = lease.document.get("metadata")
    return metadata if isinstance(metadata, dict) else {}


def _annotations(lease: KubernetesObject) -> Annotations:
    annotations = _metadata(lease).get("annotations")
    return annotations if isinstance(annotations, dict) else {}


def _non_probe_annotations(lease: KubernetesObject) -> Annotations:
    """Return the annotations that are neither a request nor a reply."""
    return {key: text for key, text in _annotations(lease).items() if not key.startswith(REQUEST)}


def _annotate(lease: KubernetesObject, annotations: Annotations) -> KubernetesObject:
    metadata: JsonValue = {**_metadata(lease), "annotations": dict(annotations)}
    return replace(lease, document={**lease.document, "metadata": metadata})


def _probe_request_of(lease: KubernetesObject) -> _ProbeRequestAnnotation | None:
    """Return the current holder's probe request, if the Lease has one."""
    probe = _decode_annotation(lease, REQUEST, _ProbeRequestAnnotation)
    return probe if probe is not None and probe.holder == _holder_identity(lease) else None


def _encode(message: _ProbeRequestAnnotation | _ProbeReply) -> str:
    return msgspec.json.encode(message).decode()


def _decode_annotation[T](lease: KubernetesObject, key: str, message_type: type[T]) -> T | None:
    """Decode a JSON annotation of the Lease; return None if it is missing or malformed."""
    text = _annotations(lease).get(key)
    if not isinstance(text, str):
        return None
    try:
        return msgspec.json.decode(text, type=message_type)
    except msgspec.MsgspecError as error:
        log.debug("ignoring the annotation %s of the Lease: %s", key, error)
        return None
