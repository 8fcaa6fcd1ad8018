"""The agent's command-line options, compatible with the Go healthagent.

The agent has no configuration file and takes no options from environment variables.
"""

import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal
from urllib.parse import urlsplit

from dnslb.config.help_page_format import HelpPage
from dnslb.config.syntax.arguments import read_arguments
from dnslb.config.syntax.errors import FromFlag, ProblemCollector
from dnslb.config.syntax.flag_types import (
    PATH,
    SWITCH,
    TEXT,
    Flag,
    SensitiveValueError,
    ValueKind,
    choice,
    flags_of,
    repeated,
    text_matching,
)
from dnslb.config.syntax.raw_and_parsed_values import RawValue, SettingValues, read_value
from dnslb.errors import InvalidValue
from dnslb.net.listeners import split_address
from dnslb.net.tls import TlsFiles

UPSTREAMS_MAX = 16
_URL_HINT = "expected https://host[:port]"


def _parse_upstream_url(text: str) -> str:
    """Validate an upstream URL, and return it with "/" as the default path."""
    if "@" in text:
        raise SensitiveValueError(
            f"{_URL_HINT} without credentials; the value is not shown, because it contains an "
            "@ and may include a password"
        )
    if not text.isascii() or not text.isprintable() or " " in text:
        raise InvalidValue(_URL_HINT)
    url = urlsplit(text)
    if not url.hostname or url.port == 0 or url.scheme not in ("http", "https"):
        raise InvalidValue(_URL_HINT)
    if url.scheme == "http":
        raise InvalidValue(f"{_URL_HINT} (agents require mutual TLS)")
    if url.query or url.fragment:
        raise InvalidValue(f"{_URL_HINT}, without query or fragment")
    return text if url.path else text + "/"


def _seconds_value_kind(min_s: float, max_s: float) -> ValueKind[float]:
    """Return the flag type for a duration given as a plain number of seconds, as in healthagent."""

    def parse(text: str) -> float:
        if not min_s <= (seconds := float(text)) <= max_s:
            raise ValueError
        return seconds

    return ValueKind("S", f"{min_s:g} to {max_s:g} seconds", parse)


def _parse_host_port(text: str) -> tuple[str, int]:
    try:
        return split_address(text)
    except ValueError as error:
        # The message already quotes the value. `SensitiveValueError` stops the caller from quoting
        # it a second time.
        raise SensitiveValueError(str(error)) from error


UPSTREAM_URL: ValueKind[str] = ValueKind("URL", "https://host[:port]", _parse_upstream_url)
AGENT = text_matching("[!-~]{1,253}", "up to 253 printable ASCII characters, no spaces", "NAME")
HOST_PORT: ValueKind[tuple[str, int]] = ValueKind(
    "HOST:PORT", "host:port with a port from 0 to 65535", _parse_host_port
)
FILE = PATH.with_placeholder("FILE")


@dataclass(frozen=True, kw_only=True)
class Options:
    """The parsed options of ``dnslb agent``."""

    upstreams: Flag[tuple[str, ...]] = Flag(
        "upstream",
        repeated(UPSTREAM_URL),
        (),
        "https://host[:port] of the dnslb instance (or Go healthd) to report to; repeatable",
    )
    mode: Flag[Literal["first", "all"]] = Flag(
        "upstream-mode",
        choice("first", "all").with_placeholder("MODE"),
        "first",
        "first: report to the first upstream that works (default)\nall: report to every "
        "upstream, at every address of its host",
    )
    name: Flag[str] = Flag(
        "name", AGENT, "", "agent name; must match its certificate (default: host name)"
    )
    ca: Flag[Path | None] = Flag("ca", FILE, None, "the CA that signed the upstreams' certificates")
    crt: Flag[Path | None] = Flag("crt", FILE, None, "this agent's certificate")
    key: Flag[Path | None] = Flag("key", FILE, None, "private key for --crt")
    client_crt: Flag[Path | None] = Flag(
        "client-crt",
        FILE,
        None,
        "client certificate to present in health checks, for load balancers that set client-crt",
    )
    client_key: Flag[Path | None] = Flag("client-key", FILE, None, "private key for --client-crt")
    state_dir: Flag[Path | None] = Flag(
        "state-dir",
        PATH,
        None,
        "directory in which to remember which websites and services have worked (default: "
        "$STATE_DIRECTORY, or none)",
    )
    interval_s: Flag[float] = Flag(
        "interval",
        _seconds_value_kind(0.1, 3600),
        1.0,
        "seconds between health checks, unless dnslb sets an interval (default 1)",
    )
    sync_interval_s: Flag[float] = Flag(
        "sync-interval",
        _seconds_value_kind(1, 86400),
        30.0,
        "seconds between downloads of the list of health checks (default 30)",
    )
    keep_alive_s: Flag[float] = Flag(
        "keep-alive",
        _seconds_value_kind(1, 86400),
        30.0,
        "seconds after which an unchanged report is resent (default 30)",
    )
    metrics_address: Flag[tuple[str, int] | None] = Flag(
        "metrics",
        HOST_PORT,
        None,
        "serve /metrics, /healthz and /readyz on this address (default: off)",
    )
    json_logging: Flag[bool] = Flag(
        "json-logging", SWITCH, False, "log one JSON object per line instead of text"
    )
    debug: Flag[bool] = Flag("debug", SWITCH, False, "log every report sent")

    @property
    def tls(self) -> TlsFiles:
        return TlsFiles(ca=self.ca, cert=self.crt, key=self.key)


FLAGS_BY_NAME = {flag.name: flag for flag in flags_of(Options)}
FLAGS_ALLOWING_EMPTY = {flag.name for flag in (Options.mode, Options.metrics_address)}
"""The flags for which an empty value means the default, so that scripts can pass unset variables.
"""
_FILE_FLAGS = ((Options.ca, "CA"), (Options.crt, "client certificate"), (Options.key, "client key"))
# Logging flags that are accepted and ignored. The Go healthagent has them from golang/glog, and its
# README and container image set -logtostderr.
_IGNORED_TEXT_FLAGS = ("log_backtrace_at", "log_dir", "stderrthreshold", "v", "vmodule")
_IGNORED_FLAGS: dict[str, Flag[Any]] = {
    **{name: Flag(name, SWITCH, None, "") for name in ("logtostderr", "alsologtostderr")},
    **{name: Flag(name, TEXT, None, "") for name in _IGNORED_TEXT_FLAGS},
}
HELP_PAGE = HelpPage(
    "agent",
    "--upstream URL --ca FILE --crt FILE --key FILE [OPTIONS]",
    "run a remote health check agent",
    "Fetch the list of health checks from dnslb (or the Go healthd), run them from this host, and "
    "report the results over mutual TLS. The log goes to standard error. The Go healthagent's "
    "logging flags, such as -logtostderr and -v, are accepted and ignored.",
    ("dnslb agent --upstream https://lb:8443 --ca ca.crt --crt a.crt --key a.key",),
    tuple(FLAGS_BY_NAME.values()),
)


def read_options(arguments: Sequence[str], host_name: str, problems: ProblemCollector) -> Options:
    """Parse the command line and record all errors in ``problems``.

    Invalid options keep their defaults.
    """
    flags_by_name = read_arguments(arguments, {**FLAGS_BY_NAME, **_IGNORED_FLAGS}, problems)
    # A mistyped flag must not also be reported as missing.
    should_report_missing = not problems.has_errors
    flags_by_name.setdefault(Options.name.name, RawValue((host_name,), FromFlag(Options.name.name)))
    raw_upstreams = flags_by_name.get(Options.upstreams.name)
    if raw_upstreams is None and should_report_missing:
        problems.error("", "missing upstream: expected --upstream https://host[:port]")
    elif raw_upstreams is not None and (url_count := len(set(raw_upstreams.items))) > UPSTREAMS_MAX:
        problems.error("", f"too many upstreams: got {url_count}, expected at most {UPSTREAMS_MAX}")
    values = SettingValues()
    for name, raw_value in flags_by_name.items():
        if name in FLAGS_BY_NAME and (raw_value.items[-1] or name not in FLAGS_ALLOWING_EMPTY):
            read_value(FLAGS_BY_NAME[name], raw_value, values, {}, problems)
    for flag, description in _FILE_FLAGS:
        if should_report_missing and not values.is_given(flag):
            problems.error("", f"missing {description}: expected --{flag.name} FILE")
    if (state_dir := values[Options.state_dir]) is not None and not os.path.isdir(state_dir):
        problems.error("", f"--state-dir: {str(state_dir)!r} is not a directory")
    urls = values[Options.upstreams]
    return values.build_section(Options, upstreams=tuple(dict.fromkeys(urls)))
