"""Warns about certificates that the daemon presents, and that expire soon."""

from collections.abc import Iterator
from functools import partial

from dnslb.config.config import Config
from dnslb.daemon.alerters.own_certificates import (
    PresentedCertificate,
    make_kubeconfig_selector,
    presented_certificates,
)
from dnslb.errors import ConfigError, Problem
from dnslb.net.clock import wall_s
from dnslb.net.system.file_io_timeouts import call_with_timeout
from dnslb.net.tls import read_validity

REMAINING_S_MIN = 7 * 86_400.0
"""A certificate that expires sooner gets a warning, however short its lifetime is.

The daemon gives an automatic renewal time to happen, but a single check cannot wait for one.
"""


def certificate_warnings(config: Config) -> Iterator[str]:
    """Yield a warning for each certificate that expires soon, has expired or is not valid yet."""
    certificates = list(presented_certificates(config, make_kubeconfig_selector(config)))
    if config.raft and (path := config.raft.crt):
        description = f"this member's certificate {path}"
        read = partial(read_validity, path)
        effect = "other members reject this one"
        certificates.append(PresentedCertificate("raft-crt", description, effect, read))
    now_wall = wall_s()
    for certificate in certificates:
        try:
            validity = call_with_timeout(certificate.read)
        except ConfigError, TimeoutError:
            # The checks of the startup and of the discovery sources report unusable files.
            continue
        if validity.needs_attention(now_wall) or validity.expires_wall < now_wall + REMAINING_S_MIN:
            yield str(
                Problem(certificate.setting, certificate.describe_validity(validity, now_wall))
            )
