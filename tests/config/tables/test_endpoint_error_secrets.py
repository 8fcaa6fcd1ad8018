"""No error about an endpoint quotes its query or its command's arguments."""

import json
from collections.abc import Iterator

import pytest

from dnslb.config.syntax.errors import ConfigProblems
from dnslb.discovery.file_sd.targets import parse_targets
from dnslb.errors import InvalidValue
from tests.config.loading import ConfigLoader

SECRET = "hunter"
URLS = (
    f"http://192.0.2.1:80/h?t={SECRET}",
    f"http://[2001:db8::1]/?t={SECRET}",
    f"https://a.example/?t={SECRET}",
    f"exec://192.0.2.1:80/bin/check '{SECRET}'",
    f"exec://a.example/check {SECRET} /tmp",
    f"srv://_http._tcp.a.example/?t={SECRET}",
    f"k8s://nodes?check=http:80/?t={SECRET}",
)


def typos_of(url: str) -> Iterator[str]:
    """Yield the URL without one character, without its start, and with other common errors."""
    scheme, _, rest = url.partition("://")
    for index, char in enumerate(url):
        if char in ":/[]'.":
            yield url[:index] + url[index + 1 :]
        if char == "/":
            yield url[index:]
    for other in ("tcp", "ping", "dns", "htp", "h2", "", scheme.upper()):
        yield f"{other}://{rest}"
    yield from (url, rest, f" {rest}", f"{url} é", f"{url}\n.", f"{scheme}://{{web}}{rest[9:]}")


def errors_of(loader: ConfigLoader, toml: str) -> str:
    with pytest.raises(ConfigProblems) as raised:
        loader.load(toml)
    return "\n".join((str(raised.value), *raised.value.warnings))


@pytest.mark.slow
@pytest.mark.parametrize(
    "setting",
    [
        "endpoints = [URL]",
        "endpoints = URL",
        "endpoints = [{ monitor = URL }]",
        "endpoints = [{ address = URL }]",
        "endpoints = [{ url = URL }]",
        "endpoints = [{ URL = 1 }]",
        'endpoints = [{ monitor = "tcp://192.0.2.1:80", address = URL }]',
        'record = "CNAME"\nendpoints = [URL]',
        'record = "CNAME"\nendpoints = [{ monitor = "https://a.example/", target = URL }]',
        'endpoints = ["192.0.2.1"]\npath = URL',
        "endpoints-from = URL",
    ],
)
def test_configuration_error_has_no_secret(loader: ConfigLoader, setting: str) -> None:
    texts = [json.dumps(typo) for url in URLS for typo in typos_of(url)]
    tables = (
        f'[lb."n{i}.example.org"]\n{setting.replace("URL", t)}\n' for i, t in enumerate(texts)
    )
    lines = errors_of(loader, "".join(tables)).splitlines()
    assert [line for line in lines if SECRET in line] == []


@pytest.mark.parametrize(
    ("endpoint", "error"),
    [
        (f"192.0.2.1/h?token={SECRET}", "invalid endpoint '192.0.2.1/h?...': expected protocol://"),
        (f"exec://192.0.2.1/bin/check -p '{SECRET}", "command '/bin/check ...': No closing quot"),
    ],
)
def test_error_shows_the_start_of_the_endpoint(
    loader: ConfigLoader, endpoint: str, error: str
) -> None:
    assert error in errors_of(loader, f'[lb."www.example.org"]\nendpoints = ["{endpoint}"]\n')


def test_error_in_a_targets_file_has_no_secret() -> None:
    messages: list[object] = []
    for typo in (typo for url in URLS for typo in typos_of(url)):
        try:
            parse_targets("web.json", json.dumps([{"targets": [typo]}]), messages.append)
        except InvalidValue as error:
            messages.append(error)
    assert messages
    assert [message for message in messages if SECRET in str(message)] == []
