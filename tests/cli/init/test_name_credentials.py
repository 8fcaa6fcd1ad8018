"""Errors about the names given to ``dnslb init`` do not repeat credentials."""

import pytest

from dnslb.cli.init.main import _parse_names
from dnslb.errors import DnslbError


@pytest.mark.parametrize("scheme", ["https://", "//", ""])
@pytest.mark.parametrize("login", ["u:secret", "u:secret/x", "u:x/ secret", "u:x@secret", "secret"])
def test_error_omits_credentials(scheme: str, login: str) -> None:
    with pytest.raises(DnslbError) as exc_info:
        _parse_names([f"{scheme}{login}@www.example.org/x"])
    assert "secret" not in str(exc_info.value)


def test_at_sign_in_a_path_is_not_taken_for_credentials() -> None:
    assert _parse_names(["www.example.org:80/@me"])[0].path == "/@me"


@pytest.mark.parametrize(
    "prefix",
    ["https://a.test", "https://a.test/x", "https://u@a.test", "a.test", "a.test:0/", "a.test/ x"],
)
@pytest.mark.parametrize("query", ["?token=secret", "?user=a@b&token=secret"])
def test_error_omits_the_query_string(prefix: str, query: str) -> None:
    with pytest.raises(DnslbError) as exc_info:
        _parse_names([prefix + query])
    assert "secret" not in str(exc_info.value)
