"""A key is suggested only for a plausible typo or a known synonym."""

import pytest

from dnslb.config.config import FLAGS_BY_TOML_KEY, TABLES
from dnslb.config.syntax.key_spelling import intended_key
from dnslb.config.tables.table_keys import ALL_LB_KEYS

KEYS = (*FLAGS_BY_TOML_KEY, *TABLES, *ALL_LB_KEYS)


@pytest.mark.parametrize(
    "key",
    [
        "alert-url",
        "metrics-listen",
        "check-timeout",
        "node-id",
        "peers",
        "raft-peers",
        "raft-id",
        "mode",
        "expect-status",
        "zone-file",
        "max-published",
        "failover",
        "",
        "-",
    ],
)
def test_shared_word_or_letters_give_no_suggestion(key):
    assert intended_key(key, KEYS) is None


@pytest.mark.parametrize(
    ("key", "expected"),
    [
        ("hostHeader", "host-header"),
        ("OWNER_ID", "owner-id"),
        ("dryrun", "dry-run"),
        ("intervl", "interval"),
        ("intrevall", "interval"),
        ("raft-addr", "raft-address"),
        ("raft-cert", "raft-crt"),
        ("listen-raft", "raft-listen"),
        ("powerdns_api_key", "powerdns-key"),
    ],
)
def test_typo_or_synonym_is_recognized(key, expected):
    assert intended_key(key, KEYS) == expected


def test_every_key_is_recognized_with_its_first_letters_swapped():
    for key in KEYS:
        if len(key) > 2:
            assert intended_key(key[1] + key[0] + key[2:], KEYS) == key
