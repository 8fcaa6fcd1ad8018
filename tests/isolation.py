"""A pytest plugin that gives the tests the same surroundings on every machine.

It replaces the environment variables, and with them the proxies, locale, time zone, home directory
and trusted CAs. It also sets the umask, blocks the resolver, and applies `tests.host_files`.
"""

import os
import re
import socket
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import dns.resolver
import pytest
import trustme

from dnslb.net.dns import resolver as resolver_module
from tests import host_files

MACHINE_ENVIRON = dict(os.environ)
"""The caller's environment, only for commands that download packages."""
KEPT_VARIABLE_RE = re.compile(
    r"""
    PATH | TMPDIR | LD_LIBRARY_PATH | PYTHON(PATH|HOME|HASHSEED|DONTWRITEBYTECODE|PYCACHEPREFIX)
    | (PYTEST|COVERAGE|DNSLB_TEST)_\w+ | DNSLB_(REQUIRE_REAL|GOLDEN|RECORD|SEEDS) | WRITE_GOLDEN
    """,
    re.VERBOSE,
)
"""The variables that locate programs or control the test run."""
HOSTS = {"localhost": ("127.0.0.1",)}
"""The content of /etc/hosts."""


@pytest.hookimpl(tryfirst=True)
def pytest_sessionstart(session: pytest.Session) -> None:
    if session.config.getoption("dist", "no") != "no":
        return  # The xdist controller runs no tests, and passes its environment to the workers.
    directory = tempfile.TemporaryDirectory(prefix="dnslb-home-")
    session.config.add_cleanup(directory.cleanup)
    _replace_environment(Path(directory.name))
    os.umask(0o022)
    host_files.hide(os.getpid())


def _replace_environment(home: Path) -> None:
    for name in list(os.environ):
        if not KEPT_VARIABLE_RE.fullmatch(name):
            del os.environ[name]
    # A trust store must not be empty, because dnslb reports that. No test has this CA's key.
    trustme.CA().cert_pem.write_to_path(home / "ca.pem")
    (home / "certs").mkdir()
    home.chmod(0o755)  # Some tests switch to another user.
    os.environ.update(
        HOME=str(home),
        LC_ALL="C.UTF-8",  # The programs print only ASCII in the C locale.
        TZ="UTC0",
        SSL_CERT_FILE=str(home / "ca.pem"),
        SSL_CERT_DIR=str(home / "certs"),
        AWS_EC2_METADATA_DISABLED="true",
    )
    time.tzset()


@pytest.fixture(autouse=True, scope="session")
def _no_resolver() -> Iterator[None]:
    """Fail any test that uses the machine's resolver.

    Its queries leave the machine, and its responses depend on the network. A daemon that a test
    starts must be configured with a resolver.
    """
    real_getaddrinfo = socket.getaddrinfo

    def getaddrinfo(host: Any, port: Any, *args: Any, flags: int = 0, **kwargs: Any) -> Any:
        *args, flags = args if len(args) == 4 else (*args, flags)
        if host in ("localhost", b"localhost") and not flags & socket.AI_NUMERICHOST:
            (host,) = HOSTS["localhost"]  # A minimal system has no /etc/hosts.
        if host in (None, "", b""):
            return real_getaddrinfo(host, port, *args, flags=flags, **kwargs)
        try:
            return real_getaddrinfo(
                host, port, *args, flags=flags | socket.AI_NUMERICHOST, **kwargs
            )
        except socket.gaierror:
            if flags & socket.AI_NUMERICHOST:
                raise
        raise AssertionError(f"a test asks the machine's resolver for {host!r}")

    def read_resolv_conf(*_: object) -> None:
        raise AssertionError("a test asks the machine's resolver")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(socket, "getaddrinfo", getaddrinfo)
        patch.setattr(dns.resolver.BaseResolver, "read_resolv_conf", read_resolv_conf)
        patch.setattr(resolver_module, "read_resolv_conf", read_resolv_conf)
        patch.setattr(resolver_module, "read_hosts", lambda name: HOSTS.get(name.lower(), ()))
        yield
