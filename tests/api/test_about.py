"""What rows are about: the sentences that dnslb makes are understood."""

from __future__ import annotations

import pytest

from dnslb.api.about import about
from dnslb.providers.bind.server import Server, cut_off, unreachable

NAMES = {"www.example.org", "api.example.org"}


@pytest.mark.parametrize(
    ("kind", "subject", "sentence", "step", "found"),
    [
        ("all-down", "www.example.org", "", "", {"name": "www.example.org"}),
        ("drift", "api.example.org A", "", "", {"name": "api.example.org"}),
        ("paused", "everything", "", "dnslbctl resume", {}),
        (
            *("held-withdrawal", "5f1c9a02", "www.example.org A would lose 2 of 3"),
            "dnslbctl approve 5f1c9a02, or dnslbctl drop 5f1c9a02 to leave it",
            {"held": ["5f1c9a02"]},
        ),
        (
            *("outage", "192.0.2.1", "2 of 4 died, 2 names are down: 1 held; down: "),
            "dnslbctl approve 5f1c9a02 0b77d1e4, or drop to leave them; then 3 more",
            {"held": ["5f1c9a02", "0b77d1e4"]},
        ),
        (
            *("outage", "192.0.2.1", "2 died, www.example.org is down; down: api.example.org"),
            "dnslbctl why www.example.org",
            {"name": "www.example.org", "names": ["www.example.org", "api.example.org"]},
        ),
        (
            *("raft-removed", "fra-2", ""),
            "at fra-1: dnslbctl raft remove_server fra-2; then dnslbctl raft add_voter fra-2 a:1",
            {"command": "dnslbctl raft add_voter fra-2 a:1"},
        ),
    ],
)
def test_about(kind: str, subject: str, sentence: str, step: str, found: object) -> None:
    assert about(kind, subject, sentence, step, NAMES) == found


@pytest.mark.parametrize("host", ["192.0.2.53", "2001:db8::53"])
def test_a_silent_server_is_known_by_the_words_of_the_provider(host: str) -> None:
    server = Server(host, 5353, None)
    for error in (unreachable(server, "refused"), cut_off(server, "2 s")):
        found = about("server-silent", "the DNS server", f"nothing changes: {error}", "", ())
        assert found == {"server": str(server)}
