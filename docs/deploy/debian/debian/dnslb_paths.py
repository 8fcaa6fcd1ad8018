"""Extends the import path of the package's Python, which calls `extend` at startup (PEP 829).

A .pth file cannot list these directories: Python prints a warning for each one that is missing.
"""

import os
import sys

EXTRA_PATHS = (
    "/usr/lib/dnslb-kubernetes",
    "/usr/local/lib/dnslb",  # for octoDNS classes
    # Our botocore comes last, so that a class gets the complete one that was installed with it.
    os.path.normpath(f"{__file__}/../../route53"),
)


def extend() -> None:
    sys.path += filter(os.path.isdir, EXTRA_PATHS)
