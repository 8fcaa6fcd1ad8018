"""An error in one key of a load balancer neither hides other errors nor causes false ones."""

import pytest

SERVERS = '[servers.web]\nweb1 = ["192.0.2.1"]\n'
LB = '[lb."www.example.org"]\n'
OTHER_LB = '[lb]\n"a.example.org" = ["web"]\n'


@pytest.mark.parametrize("entry", ['"wbe"', '"web*"', '"web:8443"', '"a.example.org"', '"1.2.3"'])
@pytest.mark.parametrize(
    ("more_entries", "keys", "other_error"),
    [
        (', "192.0.2.300"', "", "endpoints[1]: invalid endpoint"),
        ("", 'ttl = "x"', ".ttl: expected"),
        ("", "colour = 1", ".colour: unknown"),
        ("", 'when-all-down = "fallback"', "needs at least one address"),
        ("", 'when-all-down = "fallback"\nfallback = ["{nope}"]', "no server or group nope"),
        ("", 'client-key = "/key"', "without client-crt"),
    ],
)
def test_both_errors_are_reported(loader, entry, more_entries, keys, other_error):
    problems = loader.problems(
        f"{SERVERS}{OTHER_LB}{LB}endpoints = [{entry}{more_entries}]\n{keys}"
    )
    assert len(problems) == 2, problems
    assert sum("endpoints[0]: " in problem for problem in problems) == 1
    assert sum(other_error in problem for problem in problems) == 1


@pytest.mark.parametrize("keys", ['password = "secret"', "min-published = 2", 'role = "primary"'])
def test_keys_that_depend_on_an_invalid_reference_get_no_error(loader, keys):
    [problem] = loader.problems(f'{SERVERS}{LB}endpoints = ["redis://{{wbe}}"]\n{keys}')
    assert "no server or group wbe" in problem
