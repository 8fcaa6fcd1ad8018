"""How alerts describe what is in DNS at a name."""

from dnslb.decide.explanations import describe_published


def test_unread_records_are_not_reported_as_missing():
    assert describe_published(None) == "unknown"
    assert describe_published(()) == "no record of its own"
