"""``dnslb check provider``: tests the DNS provider's reachability, credentials and permissions.

With ``--canary`` it also writes a test record. It is safe to run beside the daemon.
"""

import json
import sys
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

import trio

from dnslb.api.text import plural
from dnslb.cli.check.declared_names import with_declared_names
from dnslb.cli.check.provider_canary import CanaryTest
from dnslb.cli.check.provider_readonly import ProviderFinding, ReadOnlyProviderCheck, ReportFinding
from dnslb.cli.framework.arguments import parse_arguments
from dnslb.cli.framework.options import CANARY_FLAG, JSON_FLAG
from dnslb.cli.framework.provider_access import (
    CLOSE_TIMEOUT_S,
    call_provider,
    load_command_config,
    provider_configs_for,
    require_providers,
)
from dnslb.config.config import Config
from dnslb.config.syntax.arguments import requests_help
from dnslb.daemon.factory import make_provider_bundle
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.daemon.publish.verification import make_zone_copy
from dnslb.errors import DnslbError, InvalidValue, ProviderError
from dnslb.model.names import to_name
from dnslb.net.clock import Clock
from dnslb.net.system.systemd_credentials import SECRETS_DIR, changed_secrets
from dnslb.verify.zone_copies import ZoneCopy

USAGE = "dnslb check provider --config FILE [--canary NAME] [--json] [daemon flags]"
CHECK_S_MAX = 1800.0
"""The time limit per provider.

It is long because commands may make only one AutoDNS call every two seconds, to leave the rest of
the rate limit to the daemon.
"""


def run(argv: Sequence[str], environ: Mapping[str, str] | None = None) -> int:
    """Run ``dnslb check provider``, and return 1 if it found errors, else 0.

    Raises `DnslbError`.
    """
    if requests_help(argv):
        print(f"usage: {USAGE}")
        return 0
    arguments = parse_arguments(argv, (CANARY_FLAG, JSON_FLAG), USAGE)
    if arguments.args:
        raise DnslbError(f"unexpected argument {arguments.args[0]!r}\nusage: {USAGE}")
    canary_arg = arguments[CANARY_FLAG]
    name = None if canary_arg is None else _parse_canary_name(canary_arg)
    config = load_command_config(arguments.daemon_flags, environ)
    as_json = arguments[JSON_FLAG]
    findings: list[ProviderFinding] = []

    def report_finding(finding: ProviderFinding) -> None:
        findings.append(finding)
        if not as_json:
            print(f"{finding.level:9}{finding}", flush=True)

    _report_changed_secrets(config, report_finding)
    if config.name_tables:
        config, name_warnings = with_declared_names(config)
        for warning in name_warnings:
            report_finding(ProviderFinding("warning", "discover", warning))
    measurements = None
    check_provider = partial(_check_provider, folds_zones=sys.stdout.isatty() and not as_json)
    configs = require_providers(config) if name is None else provider_configs_for(config, name)
    for cfg in configs:
        try:
            check = partial(check_provider, config, cfg, name, report_finding)
            provider_measurements = call_provider(cfg, check, limit_s=CHECK_S_MAX)
            measurements = measurements or provider_measurements
        except DnslbError as error:
            if not as_json and len(configs) == 1:
                raise
            report_finding(ProviderFinding("error", name or cfg.provider_text, str(error)))
    error_count = sum(finding.level == "error" for finding in findings)
    if as_json:
        output = {
            "ok": not error_count,
            "provider": config.provider_text,
            "findings": [finding._asdict() for finding in findings],
            "canary": measurements,
        }
        print(json.dumps(output, indent=2))
    elif error_count:
        n_warnings = sum(finding.level == "warning" for finding in findings)
        print(f"{plural(error_count, 'error')}, {plural(n_warnings, 'warning')}", file=sys.stderr)
    return 1 if error_count else 0


def _report_changed_secrets(config: Config, report: ReportFinding) -> None:
    """Warn if the service, unlike this command, uses an older version of a secret."""
    if config.source is not None and config.source.absolute().parent == SECRETS_DIR.parent:
        for path in changed_secrets():
            text = "the service still uses the previous version; run systemctl restart dnslb"
            report(ProviderFinding("warning", str(path), text))


async def _check_provider(
    root_config: Config,
    config: Config,
    name: str | None,
    report: ReportFinding,
    bundle: ProviderBundle,
    clock: Clock,
    *,
    folds_zones: bool,
) -> dict[str, Any] | None:
    check = ReadOnlyProviderCheck(config, bundle, report)
    await check.run(has_canary=name is not None, folds_zones=folds_zones)
    if name is None:
        return None
    other_bundles: list[ProviderBundle] = []

    def open_other_copies(zone: str) -> list[ZoneCopy]:
        """Open the zone's other providers, whose name servers will not get the test record."""
        copies = []
        for other in root_config.providers_for(zone):
            if other.provider_name != config.provider_name:
                other_bundles.append(make_provider_bundle(other, clock, may_share_state=True))
                copies.append(make_zone_copy(other, other_bundles[-1]))
        return copies

    canary_test = CanaryTest(config, bundle, clock, name, report, open_other_copies)
    try:
        await canary_test.run()
    except ProviderError as error:
        report(ProviderFinding("error", name, str(error)))
    finally:
        with trio.move_on_after(CLOSE_TIMEOUT_S, shield=True):
            for other_bundle in other_bundles:
                await other_bundle.aclose()
    return canary_test.measurements


def _parse_canary_name(text: str) -> str:
    try:
        return to_name(text)
    except InvalidValue as error:
        raise DnslbError(f"--canary: {error}") from error
