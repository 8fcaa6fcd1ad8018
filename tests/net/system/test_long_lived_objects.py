"""Pausing the garbage collector while long-lived objects are created."""

import gc
import weakref

import pytest

from dnslb.net.system.long_lived_objects import creating_long_lived_objects


class Cycle:
    def __init__(self) -> None:
        self.itself = self


def test_garbage_is_collected_at_the_end_and_survivors_are_frozen() -> None:
    with creating_long_lived_objects():
        assert not gc.isenabled()
        garbage = weakref.ref(Cycle())
        survivor = Cycle()

    assert gc.isenabled()
    assert garbage() is None
    assert all(tracked is not survivor for tracked in gc.get_objects())


def test_collection_resumes_after_an_error() -> None:
    with pytest.raises(ValueError, match="invalid"), creating_long_lived_objects():
        raise ValueError("invalid")

    assert gc.isenabled()
