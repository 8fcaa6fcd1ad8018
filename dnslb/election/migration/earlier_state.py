"""The state as formats 1 and 2 lay it out. These formats are frozen."""

from collections.abc import Mapping
from typing import Any, NamedTuple

import msgspec
from msgspec import Struct

from dnslb.model.address_endpoint_ids import to_subject

type Row = Any
"""A row as plain JSON or MessagePack values."""
Pair = tuple[str, str]
type Facts = Mapping[str, Mapping[str, Row]]
"""The tables that format 2 kept inside ``precedent``, by name."""

_CNAME_ID_PREFIX = "http://0.0.0.0:1/cname/"


class Window(Struct, frozen=True):
    age_s: float
    base: dict[str, int]
    withdrawn: frozenset[Pair] = frozenset()


class Guard(Struct, frozen=True):
    window: Window | None = None
    held: Mapping[Pair, Row] = {}
    flaps: Mapping[Pair, Row] = {}
    episodes: int = 0
    lost: Mapping[Pair, float] = {}
    kept_out: frozenset[Pair] = frozenset()


class Precedent(Struct, frozen=True):
    """The digests of the active configuration."""

    digest: str = ""
    prints: Mapping[str, bytes] = {}


class EarlierState(Struct, frozen=True):
    """The replicated part of an earlier state. An unchanged field keeps its identity."""

    copies: Mapping[Pair, Row] = {}
    """The overrides per name, by `copy_key`. Since 0.6.0, ``facts`` has their records too."""
    pauses: Mapping[str, Row] = {}
    approvals: Mapping[str, Row] = {}
    dropped: Mapping[str, Row] = {}
    deletions: Mapping[str, Row] = {}
    commands: tuple[Row, ...] = ()
    owned: Mapping[Pair, Row] = {}
    guard: Guard = Guard()
    precedent: Precedent = Precedent()
    places: Mapping[str, str] = {}
    """The location of each zone, and under ``@ZONE`` its holder."""
    found: Mapping[str, list[Row]] = {}
    """The discovered endpoints, and under pseudo sources four other tables."""
    incidents: tuple[Row, ...] = ()
    facts: Facts = {}


class Header(NamedTuple):
    """The fields of a document that `SavedState` has beside the state."""

    epoch: int = 0
    clean_stop: bool = False
    saved_wall: float = 0.0
    guard_wall: float = 0.0
    runs: tuple[str, ...] = ()


class _PrecedentField(Struct, omit_defaults=True):
    digest: str = ""
    prints: Mapping[str, bytes] = {}
    commands: tuple[Row, ...] = ()
    facts: Facts = {}


class _Additions(Struct, forbid_unknown_fields=True, omit_defaults=True):
    """The fields that format 2 added."""

    lost: list[tuple[str, str, float]] = []
    places: Mapping[str, str] = {}
    runs: tuple[str, ...] = ()
    incidents: tuple[Row, ...] = ()
    kept_out: frozenset[Pair] = frozenset()
    found: Mapping[str, list[Row]] = {}


class _Document(Struct, forbid_unknown_fields=True):
    epoch: int
    clean_stop: bool
    saved_wall: float
    guard_wall: float
    overrides: list[Row]
    pauses: Mapping[str, Row]
    approvals: Mapping[str, Row]
    dropped: Mapping[str, Row]
    deletions: Mapping[str, Row]
    owned: list[tuple[str, str, Row]]
    window: Window | None
    held: list[tuple[str, str, Row]]
    flaps: list[tuple[str, str, Row]]
    episodes: int
    precedent: _PrecedentField = msgspec.field(default_factory=_PrecedentField)
    additions: _Additions = msgspec.field(default_factory=_Additions)


_decode_document = msgspec.json.Decoder(_Document).decode


def stored_subject(endpoint_id: str) -> str:
    """Return the address or CNAME target that was stored as this id, or any other id unchanged."""
    if endpoint_id.startswith(_CNAME_ID_PREFIX):
        return endpoint_id.removeprefix(_CNAME_ID_PREFIX)
    return to_subject(endpoint_id)


def copy_key(copy: Row) -> Pair:
    lb, endpoint_id = msgspec.convert((copy["lb"], copy["endpoint"]), Pair)
    return lb, stored_subject(endpoint_id)


def read_document(content: bytes, second_content: bytes = b"") -> tuple[EarlierState, Header]:
    """Decode the content of a state file.

    A ConfigMap has the fields of format 2 in a second document, whose content is
    ``second_content``.
    """
    document = _decode_document(content)
    additions = (_decode_document(second_content) if second_content else document).additions
    guard = Guard(
        window=document.window,
        held=_by_pair(document.held),
        flaps=_by_pair(document.flaps),
        episodes=document.episodes,
        lost=_by_pair(additions.lost),
        kept_out=additions.kept_out,
    )
    state = EarlierState(
        copies={copy_key(copy): copy for copy in document.overrides},
        pauses=document.pauses,
        approvals=document.approvals,
        dropped=document.dropped,
        deletions=document.deletions,
        commands=document.precedent.commands,
        owned=_by_pair(document.owned),
        guard=guard,
        precedent=Precedent(document.precedent.digest, document.precedent.prints),
        places=additions.places,
        found=additions.found,
        incidents=additions.incidents,
        facts=document.precedent.facts,
    )
    times = (document.saved_wall, document.guard_wall)
    return state, Header(document.epoch, document.clean_stop, *times, additions.runs)


def rollback_content(state: EarlierState, header: Header) -> bytes:
    """Return what a Raft log of an earlier release held, as the content of a snapshot for it."""
    guard = state.guard
    precedent = state.precedent
    document = _Document(
        epoch=header.epoch,
        clean_stop=header.clean_stop,
        saved_wall=header.saved_wall,
        guard_wall=header.guard_wall,
        overrides=list(state.copies.values()),
        pauses=state.pauses,
        approvals=state.approvals,
        dropped=state.dropped,
        deletions=state.deletions,
        owned=_as_rows(state.owned),
        window=guard.window,
        held=_as_rows(guard.held),
        flaps=_as_rows(guard.flaps),
        episodes=guard.episodes,
        precedent=_PrecedentField(precedent.digest, precedent.prints, state.commands, state.facts),
        additions=_Additions(
            lost=_as_rows(guard.lost),
            places=state.places,
            runs=header.runs,
            incidents=state.incidents,
            kept_out=guard.kept_out,
            found=state.found,
        ),
    )
    return msgspec.json.encode(document)


def _by_pair(rows: list[tuple[str, str, Row]]) -> dict[Pair, Row]:
    return {(first, second): row for first, second, row in rows}


def _as_rows(table: Mapping[Pair, Row]) -> list[tuple[str, str, Row]]:
    return [(*key, row) for key, row in table.items()]
