"""``dnslb init --notify`` keeps URLs out of the configuration, where the daemon can read them."""

from pathlib import Path

import pytest

from dnslb.cli.init.notify_table import read_notify_arguments, receiver_entries
from dnslb.config.tables import receivers
from dnslb.errors import DnslbError

SLACK_URL = "https://hooks.slack.com/services/T0/B0/s3cret"


@pytest.fixture
def arguments(tmp_path, monkeypatch):
    monkeypatch.setattr(receivers, "validate_urls", lambda urls: [None] * len(urls))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("CHAT", f"{SLACK_URL}2")
    Path("secrets").mkdir()
    Path("push").write_text("ntfy://s3cret\r\n")
    Path("secrets/pager").write_text("pagerduty://s3cret\n")
    return read_notify_arguments([SLACK_URL, "env:CHAT", "file:push", "file:secrets/pager"])


def test_url_is_saved_in_a_file_and_references_are_kept(arguments, tmp_path):
    entries, files = receiver_entries(arguments, Path(), for_service=False)
    assert [entry.reference for entry in entries] == [
        f"file:{tmp_path}/slack-url",
        "env:CHAT",
        f"file:{tmp_path}/push",
        f"file:{tmp_path}/secrets/pager",
    ]
    assert files == [(tmp_path / "slack-url", f"{SLACK_URL}\n")]


def test_only_a_paging_service_is_limited_to_critical_alerts(arguments, tmp_path):
    (_, chat, _, pager), _ = receiver_entries(arguments, Path(), for_service=False)
    assert chat.as_toml() == '"env:CHAT"'
    assert pager.as_toml() == f'{{ url = "file:{tmp_path}/secrets/pager", severity = "critical" }}'


def test_service_gets_a_copy_of_what_it_cannot_read(arguments, tmp_path):
    entries, files = receiver_entries(arguments, Path("secrets"), for_service=True)
    names = ("slack-url", "slack-url-2", "ntfy-url", "pager")
    assert [entry.reference for entry in entries] == [
        f"file:{tmp_path}/secrets/{name}" for name in names
    ]
    assert [file.content.strip() for file in files] == [SLACK_URL, f"{SLACK_URL}2", "ntfy://s3cret"]


@pytest.mark.parametrize(
    ("texts", "expected"),
    [
        ([SLACK_URL, "env:UNSET"], "receiver 2: environment variable UNSET is unset or empty"),
        ([SLACK_URL] * 21, "21 receivers exceed the limit of 20"),
        pytest.param(
            [SLACK_URL, "pagerduty://s3cret"],
            (
                "receiver 2 (PagerDuty) has an invalid URL (it has no integration key of 32 "
                "characters)"
            ),
            marks=pytest.mark.slow,
        ),
    ],
)
def test_invalid_argument_is_refused_without_quoting_it(texts, expected):
    with pytest.raises(DnslbError) as error:
        read_notify_arguments(texts)
    assert str(error.value) == f"--notify: {expected}"
