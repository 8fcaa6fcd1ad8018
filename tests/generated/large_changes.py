"""Runs generated scenarios in which any two names make a large change; see `work_order.py`.

It takes the arguments of `tests.generated`, but has no effect on the processes of ``--real``.
"""

import sys
from unittest import mock

from dnslb.decide.writes import work_order
from tests.generated.__main__ import main

if __name__ == "__main__":
    with mock.patch.object(work_order, "SMALL_CHANGE_NAMES_MAX", 1):
        sys.exit(main())
