"""The walk through an exception's causes."""

from dnslb.net.error_causes import causes_of


def test_group_members_and_arguments_are_followed_in_order():
    first, second = ConnectionRefusedError(), TimeoutError()
    error = RuntimeError()
    error.__cause__ = ExceptionGroup("attempts", [ValueError("wrapped", first), second])
    assert list(causes_of(error, OSError)) == [first, second]


def test_context_is_followed_only_without_an_explicit_cause():
    error = RuntimeError()
    error.__context__ = FileNotFoundError()
    assert list(causes_of(error, OSError)) == [error.__context__]
    error.__cause__ = TimeoutError()
    assert list(causes_of(error, OSError)) == [error.__cause__]


def test_cycle_of_causes_ends():
    outer, inner = OSError(), OSError()
    outer.__cause__, inner.__cause__ = inner, outer
    assert list(causes_of(outer, OSError)) == [outer, inner]
