"""URLs are validated without sending anything, and errors never quote them."""

import re
from pathlib import Path

import pytest

from dnslb.net.messaging.client import validate_urls
from dnslb.net.messaging.services import service_name
from tests.doubles.messaging_services import TOKEN, URL_BY_SERVICE

REASON_BY_URL = {
    f"mailtos://dnslb:{TOKEN}@example.org?to=ops": "invalid To email",
    f"mailtos://dnslb:{TOKEN}#1@example.org?to=ops@example.org": "percent-encode",
    f"mailtos://dnslb:{TOKEN}/1@example.org?to=ops@example.org": "percent-encode",
    f"mailtos://dnslb:1@{TOKEN}@example.org?to=ops@example.org": "percent-encode",
    f"slack://{TOKEN}": "invalid Slack",
    f"https://discord.com/api/webhooks/{TOKEN}": "does not recognize",
    f"https://example.org/{TOKEN}": "set webhook",
    f"tgram://123456789:{TOKEN}": "no chat id",
    f"ntfys://{TOKEN}@ntfy.sh": "no topic",
    f"pagerduty://{TOKEN[:20]}": "32 characters",
    f"opsgenie://{TOKEN}": "could open an incident at Opsgenie",
    f"victorops://{TOKEN}@{TOKEN}": "could open an incident",
    f"{URL_BY_SERVICE['Slack']}\n{URL_BY_SERVICE['ntfy']}": "line break",
    TOKEN: "does not recognize",
}


@pytest.mark.slow
def test_invalid_urls_are_refused_with_a_reason_and_nothing_is_sent(services):
    valid_urls = [
        *URL_BY_SERVICE.values(),
        f"gotifys://gotify.example.org/{TOKEN}",
        f"mailtos://dnslb:{TOKEN}@example.org/a@example.org/b@example.org",
        f"mailtos://dnslb%40example.org:{TOKEN}@example.org:465?mode=ssl&to=a@example.org",
        f"matrixs://{TOKEN}@example.org/#ops:example.org",
        f"{URL_BY_SERVICE['Discord']}?thread_id=4711&wait=true",
        f"{URL_BY_SERVICE['PagerDuty']}?region=eu&verify=yes&rto=20",
        "json://[::1]:8080/?+X-Team=ops",
        "mailto://localhost:25?from=dnslb@example.org&to=a@example.org",
    ]
    failures = validate_urls([*valid_urls, *REASON_BY_URL])
    assert failures[: len(valid_urls)] == [None] * len(valid_urls)
    for (url, reason), failure in zip(
        REASON_BY_URL.items(), failures[len(valid_urls) :], strict=True
    ):
        assert failure is not None, url
        assert reason in failure.reason
        assert TOKEN[:8].lower() not in failure.reason.lower()
    assert services.tunnel_count == 0


@pytest.mark.slow
def test_every_plugin_that_mentions_incidents_is_handled_or_refused():
    """This fails if a newer Apprise adds a paging service."""
    import apprise

    from dnslb.net.messaging.plugins import REFUSED_PAGERS

    directory = Path(apprise.__file__).with_name("plugins")
    pagers = {
        path.relative_to(directory).parts[0].removesuffix(".py")
        for path in directory.rglob("*.py")
        if re.search(r"(?i)\b(incidents?|on-?call|open alert)\b", path.read_text())
    }
    assert pagers - REFUSED_PAGERS == {"pagerduty"}
    absent = [name for name in REFUSED_PAGERS if not (directory / f"{name}.py").exists()]
    assert absent == []


def test_service_is_named_without_any_part_of_the_secret():
    assert [service_name(url) for url in URL_BY_SERVICE.values()] == list(URL_BY_SERVICE)
    assert service_name(f"gotifys://gotify.example.org/{TOKEN}") == "gotifys"
    assert service_name(f"{TOKEN}@example.org") == "unknown service"


@pytest.mark.slow
def test_url_with_an_unusable_part_stays_valid_with_a_warning():
    warning_by_url = {
        f"{URL_BY_SERVICE['Slack']}?thread_ts=1.2": "ignores the parameter thread_ts of",
        f"{URL_BY_SERVICE['Telegram']}?message_thread_id=7": "the parameter message_thread_id",
        "mailtos://example.org?user=dnslb&pass=a&hunter=b": "ignores parameter 3 of",
        f"matrixs://{TOKEN}@example.org/#ops,#hunter": "after #",
        "matrixs://bot:hunter@example.org/#ops": "use an access token",
    }
    failures = validate_urls(list(warning_by_url))
    for warning, failure in zip(warning_by_url.values(), failures, strict=True):
        assert failure.is_warning
        assert warning in failure.reason
        assert "hunter" not in failure.reason
