"""The commands that install the reviewed version of an octoDNS provider class."""

import shlex
import sys

from dnslb.providers.octodns.write_behaviour import reviewed_version

PACKAGED_CLASS_DIR = "/usr/local/lib/dnslb"
"""Where the Debian package looks for provider classes; its own directory is replaced on upgrade."""
PACKAGED_PIP = "/usr/lib/dnslb/current/bin/python3 -m pip"
"""The Debian package's own pip; the host may have no other Python of the same version."""


def requirement_for(class_name: str) -> str:
    """Return the PyPI package of a class, pinned to its reviewed version if there is one.

    Only packages named octodns_* are suggested, since any other name may belong to anyone on PyPI.
    """
    package = class_name.partition(".")[0]
    if not package.startswith("octodns_"):
        return ""
    return f"{package.replace('_', '-')}=={reviewed_version(package)}".removesuffix("==")


def install_command(class_name: str) -> str:
    """Return the pip command that installs octoDNS and a class into dnslb's environment."""
    command = f"{shlex.quote(sys.executable)} -m pip install 'dnslb[octodns]'"
    if PACKAGED_CLASS_DIR in sys.path:
        # Without --upgrade, pip leaves another version in the target directory.
        command = f"{PACKAGED_PIP} install --upgrade --target {PACKAGED_CLASS_DIR} octodns"
    return f"{command} {requirement_for(class_name)}".rstrip()
