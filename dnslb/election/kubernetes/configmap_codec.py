"""Encodes the stored state as the data of a ConfigMap, and decodes it. No I/O.

    state.json      the state, in the format of a state file (with format version and digest)
    state.json.xz   replaces it if it is too large: the same, xz and base64 encoded
    claim           "<uid of the Lease> <term> <nonce>"
    additions.json  the rest of a state in an earlier format; only read, and removed by a write

Corrupt data raises an error that names recovery commands. It is never read as an empty state.

If the compressed state is still too large, it is stored without the flap history, and then without
the timers of alerts. Overrides are never left out.
"""

import base64
import binascii
import lzma
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import NamedTuple

from msgspec import structs

from dnslb.election import state_codec
from dnslb.election.kubernetes.api_codec import KubernetesObject, Payload
from dnslb.election.state_codec import (
    SavedState,
    from_bytes,
    to_bytes,
)
from dnslb.errors import StoreError
from dnslb.model.balancers.limits import STATE_BYTES_MAX
from dnslb.model.state.decision_rows import Flaps
from dnslb.model.state.stored_state import TIMER_TABLE_NAMES, replace_fields

JSON_KEY = "state.json"
ADDITIONS_KEY = "additions.json"
CLAIM_KEY = "claim"
XZ_KEY = "state.json.xz"
UNPACKED_BYTES_MAX = 64 * 1024 * 1024
_XZ_FILTERS = [{"id": lzma.FILTER_LZMA2, "preset": 1, "dict_size": 16 * 1024 * 1024}]
"""The xz compression settings.

The dictionary is large because the same DNS names recur megabytes apart in the state, far beyond
gzip's window.
"""


class StateClaim(NamedTuple):
    """Identifies the leader that may change the stored state: one process, during one term of one
    Lease.
    """

    lease_uid: str
    term: int
    nonce: str

    def keeps_epoch_of(self, previous_claim: StateClaim | None) -> bool:
        """Return whether this claim on the state may reuse the epoch of the previous claim,
        ``previous_claim``.

        Fencing tokens, ordered by (epoch, term), must only increase. A new epoch is therefore
        needed if the Lease was recreated or its term went backwards.
        """
        if previous_claim is None or previous_claim.lease_uid != self.lease_uid:
            return False
        return self.term > previous_claim.term or self == previous_claim


class ClaimedState(NamedTuple):
    """The ConfigMap's data: the stored state, and the identity (`StateClaim`) of the leader that
    wrote it.
    """

    saved_state: SavedState
    claim: StateClaim | None
    """The leader process and term that may change the state; None until the first leader has
    claimed it.
    """

    def predates(self, other_state: ClaimedState) -> bool:
        """Return whether this is an older version of ``other_state``, such as a restored backup.

        That requires both an earlier save time and a term that is not higher. Neither is enough
        alone, because both clocks and terms can go backwards. Returns False for states that were
        saved under different Lease objects, which cannot be compared.
        """
        if self.claim is None or other_state.claim is None:
            return False
        is_same_lease = self.claim.lease_uid == other_state.claim.lease_uid
        is_saved_earlier = self.saved_state.saved_wall < other_state.saved_state.saved_wall
        return is_same_lease and self.claim.term <= other_state.claim.term and is_saved_earlier


def dnslb_entries(configmap: KubernetesObject) -> Payload:
    """Return the entries of a ConfigMap that dnslb writes."""
    dnslb_keys = (JSON_KEY, ADDITIONS_KEY, XZ_KEY, CLAIM_KEY)
    return {key: value for key, value in configmap.payload.items() if key in dnslb_keys}


def has_earlier_format(configmap: KubernetesObject) -> bool:
    """Return whether an earlier release wrote the state, in a format that this one only reads.

    The ConfigMap must be one that `decode_configmap` accepts.
    """
    payload = configmap.payload
    state_json = _payload_text(payload, JSON_KEY)
    if state_json is None:
        document = lzma.decompress(base64.b64decode(str(payload[XZ_KEY])))
    else:
        document = state_json.encode()
    return state_codec.has_earlier_format(document)


def encode_configmap(claimed_state: ClaimedState, location: str) -> Payload:
    """Encode the state and its claim as ConfigMap data, compressed if necessary.

    Raises `StoreError` if the result is too large or could not be decoded again. Takes a second or
    two for 20,000 names.
    """
    claim = claimed_state.claim
    for data in _encodings(claimed_state.saved_state):
        if _size_bytes(data) <= STATE_BYTES_MAX - _CLAIM_BYTES_MAX:
            break
    if claim is not None:
        data[CLAIM_KEY] = f"{claim.lease_uid} {claim.term} {claim.nonce}"
    if (size := _size_bytes(data)) > STATE_BYTES_MAX:
        raise StoreError(
            f"{location} would be {size} bytes, over the ConfigMap limit of {STATE_BYTES_MAX}; "
            "nothing was changed. Clear some overrides (see `dnslbctl overrides`), run fewer "
            "load balancers per installation, or use --election raft."
        )
    return data


_CLAIM_BYTES_MAX = 1024


def _encodings(saved_state: SavedState) -> Iterator[dict[str, str]]:
    """Yield ever smaller forms of a state. Each has all overrides, and all owned records."""
    yield {JSON_KEY: to_bytes(saved_state).decode()}
    yield {XZ_KEY: _compress(_with_rounded_ages(saved_state))}
    # Without the flap history, a new leader republishes flapping endpoints sooner.
    smaller_state = _with_rounded_ages(saved_state, with_flaps=False)
    if saved_state.state.guard.flaps:
        yield {XZ_KEY: _compress(smaller_state)}
    # Without the timers, a new leader pages later. They must not block a failover.
    if any(map(saved_state.state.table, TIMER_TABLE_NAMES)):
        no_timers = replace_fields(**{name: {} for name in TIMER_TABLE_NAMES})
        yield {
            XZ_KEY: _compress(replace(smaller_state, state=smaller_state.state.apply(no_timers)))
        }


def _size_bytes(data: Mapping[str, str]) -> int:
    return sum(len(value.encode()) for value in data.values())


def decode_configmap(obj: KubernetesObject, location: str, namespace: str) -> ClaimedState:
    """Decode the ConfigMap. Raises `StoreError` if it is corrupt or has a newer format."""
    kubectl_args = f"-n {namespace} configmap {obj.name}"
    recovery_step = (
        f"inspect it with `kubectl get {kubectl_args} -o yaml`, then restore it from a backup. To "
        "start with an empty state instead, stop all instances and run `kubectl delete "
        f"{kubectl_args}`"
    )
    state_json = _payload_text(obj.payload, JSON_KEY)
    claim = _payload_text(obj.payload, CLAIM_KEY)
    xz_base64 = _payload_text(obj.payload, XZ_KEY)
    if xz_base64 is not None and state_json is None:
        saved = from_bytes(_decompress(xz_base64, location, recovery_step), location, recovery_step)
    elif state_json is None:
        raise StoreError(
            f"{location} has no {JSON_KEY}, so dnslb cannot load its state. dnslb never resets its "
            f"state automatically; {recovery_step}."
        )
    else:
        additions = (_payload_text(obj.payload, ADDITIONS_KEY) or "").encode()
        saved = from_bytes(state_json.encode(), location, recovery_step, additions=additions)
    return ClaimedState(saved, _parse_claim(claim, location, recovery_step))


def _with_rounded_ages(saved_state: SavedState, *, with_flaps: bool = True) -> SavedState:
    """Return ``saved_state`` with the withdrawal guard's ages rounded to whole seconds.

    Fractional digits make up most of the encoded size, and the guard does not need that precision.
    """
    guard = saved_state.state.guard
    flaps_by_member = {
        member: Flaps(
            history.count,
            None if history.returned_age_s is None else round(history.returned_age_s),
            round(history.changed_age_s),
            history.failures,
        )
        for member, history in guard.flaps.items()
        if with_flaps
    }
    loss_ages = {member: float(round(age_s)) for member, age_s in guard.withdrawal_ages.items()}
    guard = replace(guard, flaps=flaps_by_member, withdrawal_ages=loss_ages)
    return replace(saved_state, state=structs.replace(saved_state.state, guard=guard))


def _compress(saved_state: SavedState) -> str:
    return base64.b64encode(lzma.compress(to_bytes(saved_state), filters=_XZ_FILTERS)).decode()


def _decompress(text: str, location: str, recovery_step: str) -> bytes:
    try:
        decompressor = lzma.LZMADecompressor(lzma.FORMAT_XZ)
        data = decompressor.decompress(base64.b64decode(text, validate=True), UNPACKED_BYTES_MAX)
    except (binascii.Error, ValueError, lzma.LZMAError) as e:
        raise StoreError(f"{XZ_KEY} in {location} is damaged: {e}; {recovery_step}.") from e
    if not decompressor.eof:
        raise StoreError(f"{XZ_KEY} in {location} is truncated or too large; {recovery_step}.")
    return data


def _parse_claim(text: str | None, location: str, recovery_step: str) -> StateClaim | None:
    if text is None:
        return None
    match text.split(" "):
        case [uid, term, nonce] if uid and nonce and term.isascii() and term.isdigit():
            return StateClaim(uid, int(term), nonce)
    raise StoreError(
        f"The record of the current leader (the claim) in {location} is malformed; {recovery_step}."
    )


def _payload_text(payload: Mapping[str, object], key: str) -> str | None:
    value = payload.get(key)
    return value if isinstance(value, str) else None
