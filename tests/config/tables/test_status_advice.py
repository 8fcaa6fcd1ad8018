"""The advice for a mistyped ``expect`` also fits checks that do not use HTTP."""

from dnslb.config.tables.status_advice import describe_mistyped_expect


def test_number_that_may_be_a_greeting_points_to_expect_text():
    assert describe_mistyped_expect("220").endswith("check takes expect-text")
