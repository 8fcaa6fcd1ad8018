"""Debian's Apache on loopback, whose error log is what fail2ban's web jails read."""

import contextlib
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.programs import require_program
from tests.system.ports import HOST, free_port

MODULE_DIR = Path("/usr/lib/apache2/modules")
METHOD_RULE = (
    "<Location />\n<LimitExcept GET POST>\nRequire all denied\n</LimitExcept>\n</Location>"
)
"""A common hardening rule. The jail ``apache-auth`` counts each request that it refuses."""
_BASE_MODULES = ("mpm_event", "authz_core", "dir", "mime")


class Apache(NamedTuple):
    port: int
    document_root: Path
    """It starts with only an ``index.html``."""
    error_log: Path
    access_log: Path

    def requests(self) -> list[str]:
        """Return the log of requests, with lines such as ``www.example.org GET /health 404``."""
        return self.access_log.read_text().splitlines()


@contextlib.contextmanager
def running_apache(
    directives: str = "",
    modules: Sequence[str] = (),
    addresses: Sequence[str] = (HOST,),
    port: int = 0,
) -> Iterator[Apache]:
    """Run Apache with further ``directives``, and ``modules`` such as ``proxy_http``.

    It serves every host name, on a free port unless ``port`` is given.
    """
    program = require_program("apache2")
    # Started as root, Apache switches to a user who cannot enter pytest's temporary directory.
    with tempfile.TemporaryDirectory(prefix="dnslb-apache-") as name:
        home = Path(name)
        home.chmod(0o755)
        apache = Apache(port or free_port(), home / "www", home / "error.log", home / "access.log")
        apache.document_root.mkdir()
        (apache.document_root / "index.html").write_text("<html>A static page</html>\n")
        apache.error_log.touch()
        config = home / "apache.conf"
        config.write_text(_config_text(apache, directives, modules, addresses))
        with apache.error_log.open("ab") as log:
            # When it stops, Apache signals its whole process group.
            process = subprocess.Popen(
                [program, "-DFOREGROUND", "-f", config], stdout=log, stderr=log, process_group=0
            )
        try:
            for has_time_left in poll_attempts():
                if "resuming normal operations" in apache.error_log.read_text():
                    break
                assert has_time_left, apache.error_log.read_text()
                assert process.poll() is None, apache.error_log.read_text()
            yield apache
        finally:
            process.terminate()
            process.wait(WAIT_TIMEOUT_S)


def _config_text(
    apache: Apache, directives: str, modules: Sequence[str], addresses: Sequence[str]
) -> str:
    home = apache.document_root.parent
    lines = [
        *(f"LoadModule {m}_module {MODULE_DIR}/mod_{m}.so" for m in (*_BASE_MODULES, *modules)),
        *(f"Listen {address}:{apache.port}" for address in addresses),
        "ServerName web.example.org",
        "User nobody",
        "Group nogroup",
        "StartServers 1",
        f"DefaultRuntimeDir {home}",
        f"PidFile {home}/pid",
        f"ErrorLog {apache.error_log}",
        f'CustomLog {apache.access_log} "%{{Host}}i %m %U%q %>s"',
        f"DocumentRoot {apache.document_root}",
        "TypesConfig /dev/null",
        "AddType text/html .html",
        directives,
    ]
    return "\n".join([*lines, ""])
