"""The format of a zone's ownership marker, and the rules for who may replace it. No I/O.

The marker is a TXT record at ``_dnslb.<zone>`` that holds the writer's fencing token, for example
``dnslb owner=example-eu epoch=1767225600 term=7 nonce=9f1c2a``. A record that cannot be parsed is
an error; it is never treated as a missing marker (`leadership.md` 2.1 to 2.4).

A claim uses compare-and-set where the provider has it. Otherwise it reads the marker, writes it,
and reads it again. Without conditional writes, the routine reads of a zone also check its marker.

A marker with our owner id that we may not replace means that another writer is newer, or uses a
copy of this state directory. The instance is then fenced out of all zones (`leadership.md` 2.2). If
the installation has only lost its own token, ``dnslb fence reset ZONE`` lets it write again.

A marker with another owner id blocks only its own zone, and raises an alert, until ``dnslb adopt
ZONE`` takes the zone over (`leadership.md` 2.3).
"""

import re
from collections.abc import Collection, Iterable
from contextlib import suppress
from urllib.parse import quote, unquote

from dnslb.errors import FenceLost, InvalidValue, MarkerChanged, ProviderConflict, ProviderRefusal
from dnslb.model.election.lease import FencingToken, Takeover, is_earlier_run
from dnslb.model.names import marker_name, to_name
from dnslb.model.sanitize_text import truncate

TXT_STRING_BYTES_MAX = 255
"""The maximum length of one string in a TXT record (RFC 1035 3.3)."""
# Numbers in a marker have at most 18 digits, so that other programs can parse them as int64.
_UINT_RE = "(0|[1-9][0-9]{0,17})"
_MARKER_PATTERN = re.compile(
    rf"dnslb owner=([A-Za-z0-9._~%-]+) epoch={_UINT_RE} term={_UINT_RE} nonce=([A-Za-z0-9._~%-]+)"
)
_NAMES_SEPARATOR = "~names~"
_APEX = "@"
SINGLETON_TERM = 0
_RESET_ADVICE = (
    "If the instance that wrote the marker is permanently stopped, run "
    "'dnslb fence reset {zone} --config FILE' and restart this instance"
)


def format_marker(token: FencingToken, zone: str = "", names: Iterable[str] = ()) -> str:
    """Serialize ``token`` as the text of an ownership marker.

    The result is printable ASCII without quotes or backslashes, so no zone file, API or log has to
    escape it. Raises `InvalidValue` if it does not fit into one TXT string.

    ``names`` are the managed names in ``zone``. As many as fit are appended as ``~names~www~api``,
    so that an instance with an empty state directory can recover them.
    """
    owner = quote(token.owner_id, safe="")
    nonce = quote(token.nonce, safe="")
    text = f"dnslb owner={owner} epoch={token.epoch} term={token.term} nonce={nonce}"
    if len(text) > TXT_STRING_BYTES_MAX:
        raise InvalidValue(
            f"the ownership marker for owner id {token.owner_id!r} would be {len(text)} "
            f"characters long (TXT limit: {TXT_STRING_BYTES_MAX}); choose a shorter owner-id"
        )
    if not _MARKER_PATTERN.fullmatch(text):
        raise InvalidValue("cannot build an ownership marker: the owner id or nonce is empty")
    separator = _NAMES_SEPARATOR
    for name in names:
        entry = separator + quote(_APEX if name == zone else name.removesuffix(f".{zone}"), safe="")
        if len(text) + len(entry) > TXT_STRING_BYTES_MAX:
            break
        text = text + entry
        separator = "~"
    return text


def parse_marker(text: str) -> FencingToken:
    """Parse the text of an ownership marker into its fencing token.

    Raises `InvalidValue` for any text that `format_marker` would not produce.
    """
    match = _MARKER_PATTERN.fullmatch(text)
    if match is not None:
        owner, epoch, term, nonce = match.groups()
        nonce, separator, name_list = nonce.partition(_NAMES_SEPARATOR)
        token = FencingToken(unquote(owner), int(epoch), int(term), unquote(nonce))
        # Accept only the canonical spelling, so that comparing texts and comparing tokens agree.
        if nonce and format_marker(token) + separator + name_list == text:
            return token
    excerpt = truncate(text, 80, "...")
    raise InvalidValue(
        f"invalid ownership marker {excerpt!r}; expected 'dnslb owner=ID epoch=N term=N nonce=HEX'"
    )


def parse_marker_names(zone: str, texts: Iterable[str]) -> tuple[str, ...]:
    """Return the managed names that are listed in the ownership marker ``texts`` of ``zone``."""
    names = []
    for text in texts:
        for name in filter(None, text.partition(_NAMES_SEPARATOR)[2].split("~")):
            with suppress(InvalidValue):
                names.append(zone if unquote(name) == _APEX else to_name(f"{unquote(name)}.{zone}"))
    return tuple(names)


def newest_token(zone: str, texts: Iterable[str]) -> FencingToken | None:
    """Return the newest fencing token among the marker ``texts``, or None if there are none.

    Raises `ProviderRefusal` if a text cannot be parsed, or if the markers conflict so that the
    zone's owner is ambiguous.
    """
    location = f"at {marker_name(zone)}"
    tokens: set[FencingToken] = set()
    # Sort the markers, because servers shuffle records and 'fence reset' compares this function's
    # error message between reads.
    for text in sorted(texts):
        try:
            tokens.add(parse_marker(text))
        except InvalidValue as error:
            raise ProviderRefusal(
                f"unexpected TXT record {location} ({error}); if nothing else needs the record, "
                f"remove it with 'dnslb fence reset {zone} --config FILE'"
            ) from error
    if not tokens:
        return None
    top_token = max(tokens, key=lambda token: (token.epoch, token.term))
    competing_tokens = [
        token
        for token in tokens - {top_token}
        if token.owner_id != top_token.owner_id or token[1:3] == top_token[1:3]
    ]
    if competing_tokens:
        owners = " and ".join(sorted({token.owner_id for token in (top_token, *competing_tokens)}))
        raise ProviderRefusal(
            f"conflicting ownership markers {location}: several writers ({owners}) claim the "
            "zone, so it will not be updated; stop the other writers, then remove the markers "
            f"with 'dnslb fence reset {zone} --config FILE'"
        )
    return top_token


def newest_token_or_none(zone: str, texts: Iterable[str]) -> FencingToken | None:
    """Return the newest fencing token like `newest_token`, but None for invalid or conflicting
    markers.

    The error is reported later, when dnslb tries to acquire the marker.
    """
    with suppress(ProviderRefusal):
        return newest_token(zone, texts)
    return None


def check_can_write(zone: str, marker: FencingToken | None, token: FencingToken) -> None:
    """Raise unless the zone's ownership ``marker`` contains exactly our ``token``.

    Raises `ProviderRefusal` if the marker has another owner id, `FenceLost` if a newer writer with
    our owner id holds it, and `MarkerChanged` for any other difference. In that last case
    `check_can_acquire` decides whether the marker may be acquired again.
    """
    if marker == token:
        return
    if marker is None:
        raise MarkerChanged(
            f"the ownership marker of {zone} is missing (it was deleted, or the zone was "
            "replaced); dnslb will recreate it before the next update"
        )
    _check_owner(zone, marker, token, old_owner=None)
    if (marker.epoch, marker.term) > (token.epoch, token.term):
        raise FenceLost(
            f"the ownership marker of {zone} is held by a newer instance with owner id "
            f"{marker.owner_id!r} ({_describe_terms(marker, token)}), so this instance has stopped "
            "writing"
        )
    raise MarkerChanged(
        f"the ownership marker of {zone} was written by another dnslb process with owner id "
        f"{marker.owner_id!r} ({_describe_terms(marker, token)}); this instance will try to "
        "reacquire the marker before its next update, and will stop writing if the other "
        "process is newer"
    )


def check_can_acquire(
    zone: str,
    held: FencingToken | None,
    token: FencingToken,
    takeover: Takeover = Takeover(),
    marker_names: Collection[str] = (),
) -> None:
    """Raise unless our ``token`` may replace ``held``, the token in the zone's ownership marker.

    An existing marker may be replaced:

    - by a token with the same owner id and a higher (epoch, term);
    - by a single instance that wrote the marker before it was restarted;
    - by another owner that the operator has told to adopt the zone.

    ``marker_names`` has the managed names in the existing marker. Raises `ProviderRefusal` for
    another owner id, and `FenceLost` if our token is not newer.
    """
    if held is None or held == token:
        return
    if held.owner_id != token.owner_id:
        _check_owner(zone, held, token, takeover.previous_owner)
        return
    zone_version = (held.epoch, held.term)
    now = (token.epoch, token.term)
    is_single = zone_version == now and token.term == SINGLETON_TERM
    is_next_run = is_single and (takeover.runs is None or is_earlier_run(held.nonce, takeover.runs))
    if zone_version < now or is_next_run:
        return
    if marker_names and takeover.names and not set(marker_names) & set(takeover.names):
        raise FenceLost(
            f"another installation seems to use your owner id {held.owner_id!r}: the ownership "
            f"marker of {zone} is newer than this instance's and lists names that are not "
            f"configured here ({', '.join(sorted(marker_names)[:3])}); the zone will not be updated"
        )
    if is_single:
        raise FenceLost(
            f"the zone {zone} will not be updated: its ownership marker was written by a dnslb "
            "process that this instance has no record of. Either another instance runs with a "
            "copy of this state directory, or an old backup was restored here. "
            f"{_RESET_ADVICE.format(zone=zone)}"
        )
    raise FenceLost(
        f"the ownership marker of {zone} is held by another instance with owner id "
        f"{held.owner_id!r} ({_describe_terms(held, token)}), so this instance does not update "
        f"the zone. {_RESET_ADVICE.format(zone=zone)}"
    )


def _describe_terms(zone_token: FencingToken, token: FencingToken) -> str:
    """Compare the marker's token with ours by the first part in which they differ."""
    if zone_token.epoch != token.epoch:
        return f"epoch {zone_token.epoch}; ours is epoch {token.epoch}"
    if zone_token.term != token.term:
        return f"term {zone_token.term}; ours is term {token.term}"
    return "same epoch and term as ours"


def check_can_reset(zone: str, marker: FencingToken | None, old_token: FencingToken | None) -> None:
    """Raise `ProviderConflict` if the ``marker`` to remove is not the expected one.

    ``old_token`` is the token that the caller expects; None allows removing any marker.
    """
    if old_token is not None and marker is not None and marker != old_token:
        raise ProviderConflict(
            f"the ownership marker of {zone} was not removed, because it has changed since it "
            f"was read (it now has owner id {marker.owner_id!r}, epoch {marker.epoch}, term "
            f"{marker.term})"
        )


def _check_owner(zone: str, held: FencingToken, token: FencingToken, old_owner: str | None) -> None:
    if held.owner_id not in (token.owner_id, old_owner):
        raise ProviderRefusal(
            f"{zone} belongs to the owner id {held.owner_id!r}, but this installation "
            f"uses {token.owner_id!r}, so the zone will not be updated. If this is the same "
            f"installation, set owner-id = {held.owner_id!r}; if the other one has stopped, run "
            f"'dnslb adopt {zone} --config FILE'"
        )
