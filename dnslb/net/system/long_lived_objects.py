"""Spares the garbage collector the objects that live as long as the process."""

import gc
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def creating_long_lived_objects() -> Iterator[None]:
    """Collect garbage only when the block has succeeded, and never scan the survivors again.

    Otherwise each generation scans every module and endpoint, which slows down the start. The
    block's garbage stays in memory until it ends, so it must do a bounded amount of work.
    """
    gc.disable()
    try:
        yield
        gc.collect()
        gc.freeze()
    finally:
        gc.enable()
