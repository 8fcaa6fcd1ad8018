"""A failed server's cause starts with the check's error, and stands out."""

import pytest

from dnslb.api.servers import ServerUse, removed_server, summarize_server
from dnslbctl.render.servers import cause_cell

ADDRESS = "192.0.2.1"
UP = ServerUse("a", "up", "living", True, "2026-01-01T00:00:00Z", True, None, "", None, None)


@pytest.mark.parametrize(
    ("reason", "cause"),
    [
        ("health check failed (HTTP 502)", "HTTP 502, in b"),
        ("OPTIONS request: health check failed (HTTP 502)", "HTTP 502, in b (OPTIONS request)"),
        (
            "2 of 3 agents report down (timed out); counts as failed soon",
            "timed out, in b (2 of 3 agents report down); counts as failed soon",
        ),
        ("health check failed: HTTP 500 (requested /)", "HTTP 500 (requested /), in b"),
        ("health check failed", "in b: health check failed"),
        (
            "forced down by kim; health check failed (HTTP 502)",
            "in b: forced down by kim; health check failed (HTTP 502)",
        ),
    ],
)
def test_cause_of_a_failure(reason, cause):
    down = UP._replace(lb="b", state="down", counts_as="dead", reason=reason)
    assert cause_cell(summarize_server(ADDRESS, [UP, down])) == (cause, "bad")


@pytest.mark.parametrize(
    ("state", "tone"), [("safe", "dim"), ("waiting", "dim"), ("unsafe", "warn")]
)
def test_removed_address_is_dim_once_it_has_left_dns(state, tone):
    advice = {"state": state, "sentence": "", "removed": {"names": 1, "published_names": 0}}
    assert cause_cell(removed_server(ADDRESS, advice))[1] == tone
