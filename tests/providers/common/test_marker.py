"""The ownership marker's format, and which token may supersede which."""

import pytest
from hypothesis import given, strategies as st

from dnslb.errors import FenceLost, InvalidValue, MarkerChanged, ProviderRefusal
from dnslb.model.election.lease import FencingToken, Takeover, next_run_nonce
from dnslb.providers.common import marker

TEXT_STRATEGY = st.text(st.characters(exclude_categories=["Cs"]), min_size=1, max_size=12)
FENCING_TOKEN_STRATEGY = st.builds(
    FencingToken, TEXT_STRATEGY, *[st.integers(0, 10**17)] * 2, TEXT_STRATEGY
)
ZONE = "example.org"
OWN_TOKEN = FencingToken("ours", 10, 5, "aa")


def test_text_is_as_documented() -> None:
    token = FencingToken("example-eu", 1767225600, 7, "9f1c2a")
    assert (
        marker.format_marker(token) == "dnslb owner=example-eu epoch=1767225600 term=7 nonce=9f1c2a"
    )


@pytest.mark.slow
@given(FENCING_TOKEN_STRATEGY)
def test_every_token_round_trips_and_needs_no_escaping(token: FencingToken) -> None:
    text = marker.format_marker(token)
    assert marker.parse_marker(text) == token
    assert text.isascii()
    assert text.isprintable()
    assert not set(text) & set('"\\;()@$')


@pytest.mark.parametrize(
    "text",
    [
        "",
        "dnslb",
        "v=spf1 -all",
        "dnslb owner= epoch=1 term=1 nonce=a",
        "dnslb owner=a epoch=-1 term=1 nonce=a",
        "dnslb owner=a epoch=01 term=1 nonce=a",
        "dnslb owner=a epoch=1 term=1 nonce=a ",
        "dnslb owner=a epoch=1 term=1 nonce=a\n",
        "dnslb owner=%61 epoch=1 term=1 nonce=a",
        "dnslb owner=%FF epoch=1 term=1 nonce=a",
        "dnslb owner=% epoch=1 term=1 nonce=a",
        "dnslb owner=a epoch=1 term=1 nonce=%FF",
        "dnslb owner=a epoch=1 term=1000000000000000000 nonce=a",
        "dnslb owner=a epoch=1 term=1",
    ],
)
def test_malformed_marker_text_is_rejected(text: str) -> None:
    with pytest.raises(InvalidValue, match="invalid ownership marker"):
        marker.parse_marker(text)


def test_owner_id_too_long_for_a_txt_string_is_rejected() -> None:
    with pytest.raises(InvalidValue, match="shorter owner-id"):
        marker.format_marker(OWN_TOKEN._replace(owner_id="é" * 100))


@pytest.mark.parametrize("token", [OWN_TOKEN._replace(owner_id=""), OWN_TOKEN._replace(nonce="")])
def test_token_with_empty_field_is_rejected(token: FencingToken) -> None:
    with pytest.raises(InvalidValue, match="is empty"):
        marker.format_marker(token)


def test_only_the_very_same_token_may_write() -> None:
    marker.check_can_write(ZONE, OWN_TOKEN, OWN_TOKEN)
    for stored_token in (
        None,
        OWN_TOKEN._replace(nonce="bb"),
        OWN_TOKEN._replace(term=4),
        OWN_TOKEN._replace(epoch=11, term=0),
    ):
        with pytest.raises(FenceLost, match=r"example\.org"):
            marker.check_can_write(ZONE, stored_token, OWN_TOKEN)
    with pytest.raises(ProviderRefusal, match=r"'theirs'.*adopt"):
        marker.check_can_write(ZONE, OWN_TOKEN._replace(owner_id="theirs"), OWN_TOKEN)


@pytest.mark.parametrize(
    "stored_token",
    [
        None,
        OWN_TOKEN,
        OWN_TOKEN._replace(term=4, nonce="b"),
        OWN_TOKEN._replace(epoch=9, term=99, nonce="b"),
    ],
)
def test_missing_or_older_marker_can_be_taken_over(stored_token: FencingToken | None) -> None:
    marker.check_can_acquire(ZONE, stored_token, OWN_TOKEN)


@pytest.mark.parametrize(
    "stored_token",
    [
        OWN_TOKEN._replace(nonce="b"),
        OWN_TOKEN._replace(term=6),
        OWN_TOKEN._replace(epoch=11, term=0),
    ],
)
def test_newer_or_rival_marker_cannot_be_taken_over(stored_token: FencingToken) -> None:
    with pytest.raises(FenceLost, match="fence reset"):
        marker.check_can_acquire(ZONE, stored_token, OWN_TOKEN)


def test_another_installation_is_recognized_by_its_listed_names() -> None:
    stored_token, takeover = (
        OWN_TOKEN._replace(term=6),
        Takeover(names=("www.example.org", "api.example.org")),
    )
    with pytest.raises(FenceLost, match=r"another installation seems to use.*eu\.example\.org"):
        marker.check_can_acquire(ZONE, stored_token, OWN_TOKEN, takeover, ("eu.example.org",))
    with pytest.raises(FenceLost, match="fence reset"):
        marker.check_can_acquire(
            ZONE, stored_token, OWN_TOKEN, takeover, ("eu.example.org", "api.example.org")
        )


def test_standalone_instance_takes_over_from_its_earlier_run() -> None:
    standalone_token = OWN_TOKEN._replace(term=0)
    marker.check_can_acquire(ZONE, standalone_token._replace(nonce="b"), standalone_token)
    with pytest.raises(FenceLost):
        marker.check_can_acquire(ZONE, standalone_token._replace(epoch=11), standalone_token)


def test_foreign_owner_is_taken_over_only_when_named() -> None:
    foreign_token = FencingToken("theirs", 99, 99, "b")
    for previous_owner in (None, "others", "ours"):
        with pytest.raises(ProviderRefusal, match="adopt"):
            marker.check_can_acquire(ZONE, foreign_token, OWN_TOKEN, Takeover(previous_owner))
    marker.check_can_acquire(ZONE, foreign_token, OWN_TOKEN, Takeover("theirs"))


RUN_NONCES = ("r3.aa", "r4.bb")


@pytest.mark.parametrize("nonce", ["r3.aa", "r4.bb", "r2.cc", "9f1c2a"])
def test_marker_of_known_or_older_run_can_be_taken_over(nonce: str) -> None:
    """Releases that counted no runs left nonces without a number."""
    standalone_token = FencingToken("ours", 10, 0, next_run_nonce(RUN_NONCES, "dd"))
    marker.check_can_acquire(
        ZONE,
        standalone_token._replace(nonce=nonce),
        standalone_token,
        Takeover(runs=frozenset(RUN_NONCES)),
    )


@pytest.mark.parametrize("nonce", ["r3.xx", "r4.xx", "r5.xx", "r99.xx"])
def test_marker_from_cloned_state_directory_is_not_taken_over(nonce: str) -> None:
    standalone_token = FencingToken("ours", 10, 0, next_run_nonce(RUN_NONCES, "dd"))
    with pytest.raises(FenceLost, match=r"copy of this state directory.*fence reset example\.org"):
        marker.check_can_acquire(
            ZONE,
            standalone_token._replace(nonce=nonce),
            standalone_token,
            Takeover(runs=frozenset(RUN_NONCES)),
        )
    with pytest.raises(MarkerChanged):
        marker.check_can_write(ZONE, standalone_token._replace(nonce=nonce), standalone_token)


def test_runs_are_numbered_and_fit_into_a_marker() -> None:
    assert next_run_nonce((), "aa") == "r1.aa"
    assert next_run_nonce(RUN_NONCES, "cc") == "r5.cc"
    token = FencingToken("ours", 10, 0, next_run_nonce(RUN_NONCES, "cc"))
    assert marker.parse_marker(marker.format_marker(token)) == token


def test_names_are_appended_to_the_marker_up_to_the_size_limit() -> None:
    names = (ZONE, "www.example.org", "*.a_b.example.org")
    text = marker.format_marker(OWN_TOKEN, ZONE, names)
    assert text == "dnslb owner=ours epoch=10 term=5 nonce=aa~names~%40~www~%2A.a_b"
    assert marker.parse_marker(text) == OWN_TOKEN
    assert marker.parse_marker_names(ZONE, [text]) == names
    many_names = tuple(f"host-{i}.example.org" for i in range(60))
    text = marker.format_marker(OWN_TOKEN, ZONE, many_names)
    assert marker.TXT_STRING_BYTES_MAX - 10 < len(text) <= marker.TXT_STRING_BYTES_MAX
    listed_names = marker.parse_marker_names(ZONE, [text])
    assert listed_names == many_names[: len(listed_names)]


@pytest.mark.parametrize("text", ["~names~%00~a..b~" + "x" * 70, "~names~", "~names"])
def test_missing_or_invalid_name_list_yields_no_names(text: str) -> None:
    assert marker.parse_marker_names(ZONE, [f"dnslb owner=a epoch=1 term=1 nonce=a{text}"]) == ()


def test_seen_returns_none_for_missing_invalid_or_ambiguous_marker() -> None:
    own_token = FencingToken("owner", 1, 2, "x")
    foreign_token = own_token._replace(owner_id="others")
    texts = [marker.format_marker(own_token), marker.format_marker(foreign_token)]
    assert marker.newest_token_or_none("example.org", texts[:1]) == own_token
    assert marker.newest_token_or_none("example.org", []) is None
    assert marker.newest_token_or_none("example.org", texts) is None
    assert marker.newest_token_or_none("example.org", ["something else"]) is None


def test_error_for_multiple_txt_records_is_independent_of_their_order() -> None:
    texts = [marker.format_marker(OWN_TOKEN), "site-verification=1", "v=spf1 -all"]
    messages = set()
    for rotation in range(3):
        with pytest.raises(ProviderRefusal) as exc_info:
            marker.newest_token(ZONE, texts[rotation:] + texts[:rotation])
        messages.add(str(exc_info.value))
    assert len(messages) == 1
