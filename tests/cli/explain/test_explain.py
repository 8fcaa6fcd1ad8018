"""`dnslb explain` covers every alert and setting, and says what the references say."""

import re

import pytest

from dnslb.api.alert_kinds import Kind
from dnslb.api.alert_titles import alert_title
from dnslb.cli.explain.main import all_topics
from dnslb.cli.explain.topic import render_topic
from dnslb.cli.main import run
from dnslb.config.config import FLAGS_BY_NAME, FLAGS_BY_TOML_KEY, TABLES
from dnslb.config.tables import table_keys
from tests.deploy.manual import page_anchors
from tests.repository import ROOT

TOPICS = all_topics()
NAMES = {name for topic in TOPICS for name in topic.names}


def test_every_kind_and_title_of_an_alert_has_a_topic() -> None:
    titles = {alert_title(kind, severity) for kind in Kind for severity in kind.entry.severities}
    assert {*Kind, *map(str.lower, titles)} - NAMES == set()


def test_every_flag_table_and_key_has_a_topic() -> None:
    keys_by_table = {
        "lb": table_keys.ALL_LB_KEYS,
        "endpoint": table_keys.ENDPOINT_KEYS,
        "discover": (table_keys.DISCOVER_FROM, *table_keys.DISCOVER_KEYS),
        "guard": table_keys.GUARD_KEYS,
        "notify": table_keys.NOTIFY_KEYS,
        "receiver": table_keys.RECEIVER_KEYS,
        "octodns": table_keys.OCTODNS_KEYS,
    }
    keys = {f"{table}.{key}" for table, keys in keys_by_table.items() for key in keys}
    assert {*FLAGS_BY_NAME, *FLAGS_BY_TOML_KEY, *TABLES, *keys} - NAMES == set()


def test_topics_are_plain_text_that_fits_a_screen() -> None:
    for topic in TOPICS:
        text = render_topic(topic, "docs")
        heading, *lines = text.splitlines()
        assert not re.search(r"\]\(|\*\*|\xa0", text), heading
        assert len(lines) <= 22, heading
        assert [line for line in lines if len(line) > 80 and " See " not in line] == []


def test_every_link_leads_to_a_heading_of_the_manual() -> None:
    text = "\n".join(render_topic(topic, "docs") for topic in TOPICS)
    links = set(re.findall(r"(?m)^  See ([^#\s]+)#?(\S*)$", text))
    anchors = {page: page_anchors((ROOT / page).read_text()) for page in dict(links)}
    assert len(links) > len(Kind)
    assert [(page, anchor) for page, anchor in links if anchor not in {"", *anchors[page]}] == []


def test_kind_of_a_shared_runbook_has_its_own_and_the_shared_steps(
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert run(["explain", "paused"]) == 0
    text = " ".join(capsys.readouterr().out.split())
    assert "Impact: Clients get the previous records" in text
    assert "`resume` ends all pauses" in text


@pytest.mark.parametrize(
    ("typed", "name"),
    [
        ("[raft-slow]", "raft-slow"),
        ("unstable leadership", "raft-slow"),
        ("endpoint failure", "outage"),
        ("--owner-id", "owner-id"),
        ("OWNER_ID", "owner-id"),
        ("--instance-id", "instance-identifier"),
        ("[guard]", "guard"),
        ("all_down", "all-down"),
        ("unstable-leadership", "raft-slow"),
        ('lb."www.example.org".ttl', "lb.ttl"),
        ('[lb."www.example.org"]', "lb"),
    ],
)
def test_name_may_be_typed_as_it_is_displayed(
    typed: str, name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["explain", name]) == 0
    expected = capsys.readouterr().out
    assert run(["explain", *typed.split()]) == 0
    assert capsys.readouterr().out == expected
