"""``dnslb init NAME...``: generates a configuration from existing DNS records, without changing
DNS.

Only the configuration goes to standard output, so that it can be redirected. All messages go to
standard error.
"""

import os
import sys
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import redirect_stdout
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from dnslb.advice.heartbeat import NO_HEARTBEAT_NOTE
from dnslb.advice.many_zones import notify_rate_advice
from dnslb.api.text import join_limited
from dnslb.cli.cluster.host_file import SECRETS
from dnslb.cli.cluster.install_files import has_only_comments
from dnslb.cli.framework.arguments import parse_arguments
from dnslb.cli.framework.async_runner import run_async
from dnslb.cli.framework.help_pages import INIT_PAGE
from dnslb.cli.framework.options import (
    INIT_CA_FLAG,
    INIT_GUESS_FLAG,
    INIT_NOTIFY_FLAG,
    INIT_OWNER_ID_FLAG,
    INIT_SERVER_FLAG,
    OUTPUT_FILE_FLAG,
)
from dnslb.cli.init.cloudflare_route53_settings import is_for_native_provider
from dnslb.cli.init.credentials import look_up_with_prompt, save_credentials, with_credentials_file
from dnslb.cli.init.debian_package import (
    check_zone_file_writable,
    copy_keys_and_update_paths,
    is_service_config,
    start_command,
)
from dnslb.cli.init.findings import describe_findings, print_findings, print_skipped_names
from dnslb.cli.init.name_servers.local_servers import discover_local_servers
from dnslb.cli.init.named_servers import resolve_servers, server_warnings
from dnslb.cli.init.notify_table import NotifyArgument, read_notify_arguments, receiver_entries
from dnslb.cli.init.prompts import (
    confirm_guessing,
    confirm_probe_findings,
    is_interactive,
    is_port,
    prompt_for_addresses,
    prompt_for_servers,
)
from dnslb.cli.init.provider_read import PLACEHOLDER_FLAGS
from dnslb.cli.init.render import other_owner_warning, render_config
from dnslb.cli.init.survey import (
    RequestedName,
    SurveyedName,
    choose_service_checks,
    guess_health_paths,
    link_aliases,
    look_up_names,
    probe_names,
)
from dnslb.cli.init.zone_location import ChosenProvider, is_address
from dnslb.config.config import FLAGS_BY_NAME, Config
from dnslb.config.load import load_config
from dnslb.config.syntax.arguments import scan_arguments
from dnslb.config.syntax.errors import ConfigProblems
from dnslb.config.syntax.flag_types import PATH, SECRET
from dnslb.config.tables.http_options import read_ca
from dnslb.config.tables.table_keys import REQUEST_PATH
from dnslb.errors import DnslbError, InvalidValue
from dnslb.model.names import to_name
from dnslb.net.system.path_checks import is_dir
from dnslb.sources.prober.one_off_trials import Trials
lazy from dnslb.cli.zones import plan

USAGE = INIT_PAGE.usage
NAMES_MAX = 2000
ZONE_FILES_NOTE = (
    "this configuration edits zone files on this host. A cluster needs dynamic updates "
    "(docs/providers/bind.md), or the files on storage that all members share "
    "(docs/providers/zone-files.md)"
)
TEST_STEP = (
    "Once dnslb runs, test the check: stop the application (not its proxy) on one server. "
    "dnslbctl status should show that server as down within a minute."
)


def run(argv: Sequence[str]) -> int:
    """Run ``dnslb init``, and return the exit code of ``dnslb plan`` for the new configuration.

    Raises `DnslbError` if the configuration is incomplete, or if every name is skipped.
    """
    arguments = parse_arguments(argv, INIT_PAGE.options, USAGE)
    requested_names = _parse_names(arguments.args)
    path = arguments[OUTPUT_FILE_FLAG]
    if path is not None and os.path.lexists(path) and not has_only_comments(path):
        raise DnslbError(
            f"{path} already exists; refusing to overwrite it. Move it away, or use another -o"
        )
    if path is not None and not is_dir(path.absolute().parent):
        raise DnslbError(f"{path} cannot be written: there is no such directory")
    receivers = read_notify_arguments(arguments[INIT_NOTIFY_FLAG])
    ca_file = _validated_ca_file(arguments[INIT_CA_FLAG])
    hosts = arguments[INIT_SERVER_FLAG]
    server_by_address = run_async(partial(resolve_servers, hosts))
    surveys, credentials = _look_up_records(requested_names, arguments.daemon_flags)
    if is_interactive():
        surveys = list(map(prompt_for_addresses, surveys))
        server_by_address = server_by_address or prompt_for_servers(surveys)
    surveys = _choose_checks(surveys, ca_file, may_guess=arguments[INIT_GUESS_FLAG])
    text = _emit_config(
        surveys,
        arguments[INIT_OWNER_ID_FLAG],
        credentials,
        receivers,
        path,
        server_by_address=server_by_address,
        ca_file=ca_file,
    )
    _print_to_stderr(*server_warnings(surveys, server_by_address))
    _require_complete_config(surveys)
    exit_code = _run_plan(text, path)
    if receivers:
        _print_to_stderr(f"To send a test alert: dnslb notify test --config {path or 'FILE'}")
    owned_survey = next((survey for survey in surveys if survey.owner_id), None)
    if owned_survey is None:
        _print_to_stderr(f"Next: {start_command(path)}", TEST_STEP)
    else:
        _print_to_stderr(f"warning: {other_owner_warning(owned_survey)}", TEST_STEP)
    _print_to_stderr(*(f"note: {note}" for note in _closing_notes(surveys)))
    print_skipped_names(surveys)
    return exit_code


def _choose_checks(
    surveys: list[SurveyedName], ca_file: Path | None, *, may_guess: bool
) -> list[SurveyedName]:
    """Probe the servers, and return the names with their checks. A terminal gets prompts."""
    trials = Trials()
    surveys = run_async(partial(probe_names, surveys, ca_file, trials))
    if is_interactive():
        surveys = list(map(confirm_probe_findings, surveys))
    if all(survey.records.cname and not survey.target for survey in surveys):
        raise DnslbError("; ".join(map(describe_findings, surveys)))
    surveys = run_async(partial(choose_service_checks, surveys, ca_file, trials))
    names = [survey.name for survey in surveys if survey.needs_health_path]
    if names and (may_guess or (is_interactive() and confirm_guessing(names))):
        surveys = run_async(partial(guess_health_paths, surveys, ca_file, trials))
    return link_aliases(surveys)


def _closing_notes(surveys: Sequence[SurveyedName]) -> Iterator[str]:
    settings = surveys[0].location.settings
    zone_count = len({survey.location.zone for survey in surveys})
    if advice := notify_rate_advice(settings["provider"], zone_count):
        yield advice
    if settings["provider"] == "file" and "file-shared" not in settings:
        yield ZONE_FILES_NOTE
    yield NO_HEARTBEAT_NOTE


def _validated_ca_file(path: Path | None) -> Path | None:
    """Return the absolute path of ``--ca``; raise `DnslbError` if the daemon would reject it."""
    if path is None:
        return None
    try:
        read_ca(path)
    except InvalidValue as error:
        raise DnslbError(f"--{INIT_CA_FLAG.name}: {error}") from error
    return path.absolute()


def _parse_names(arguments: Sequence[str]) -> tuple[RequestedName, ...]:
    if not arguments:
        raise DnslbError(
            f"expected at least one name, as in dnslb init www.example.org\nusage: {USAGE}"
        )
    if len(arguments) > NAMES_MAX:
        raise DnslbError(
            f"too many names: init accepts at most {NAMES_MAX} names at once, but "
            f"{len(arguments)} were given"
        )
    requested_names = tuple(dict.fromkeys(map(_parse_name_argument, arguments)))
    for name, count in Counter(request.name for request in requested_names).items():
        if count > 1:
            raise DnslbError(f"{name} is given twice, with different ports or paths")
    return requested_names


def _require_complete_config(surveyed_names: Sequence[SurveyedName]) -> None:
    """Raise `DnslbError` if the configuration for these names needs editing before it can run."""
    if advice := surveyed_names[0].location.advice:
        raise DnslbError(f"the configuration is incomplete: {advice}")
    if not any(surveyed_name.has_endpoints for surveyed_name in surveyed_names):
        raise DnslbError(f"the configuration is incomplete: {describe_findings(surveyed_names[0])}")
    if uncheckable_names := [survey.name for survey in surveyed_names if survey.is_uncheckable]:
        raise DnslbError(
            "the configuration is incomplete, because no health check works for "
            f"{join_limited(uncheckable_names, 5)}; its comments explain why"
        )


def _look_up_records(
    requested_names: Sequence[RequestedName], flags: Sequence[str]
) -> tuple[list[SurveyedName], dict[str, str]]:
    """Return each name's zone and records, and any credentials that were entered at a prompt."""
    settings = _settings_from_flags(flags)
    provider = None
    if not is_for_native_provider(settings):
        if "provider" not in settings:
            raise DnslbError(f"{flags[0]} needs --provider, such as --provider bind")
        provider = ChosenProvider(load_config([*PLACEHOLDER_FLAGS, *flags], os.environ), settings)
    look_up = partial(look_up_names, requested_names, discover_local_servers(), provider, settings)
    return look_up_with_prompt(partial(run_async, look_up))


def _emit_config(
    surveys: Sequence[SurveyedName],
    owner_id: str | None,
    credentials: Mapping[str, str],
    receivers: Sequence[NotifyArgument],
    path: Path | None,
    *,
    server_by_address: Mapping[str, str],
    ca_file: Path | None,
) -> str:
    """Write the configuration to ``path`` or standard output, and return its text.

    This also saves the secrets that the daemon could not otherwise read.
    """
    for_service = path is not None and is_service_config(path)
    directory = Path() if path is None else path.parent / SECRETS if for_service else path.parent
    surveys, creds = with_credentials_file(surveys, credentials, directory, for_service=for_service)
    entries, url_files = receiver_entries(receivers, directory, for_service=for_service)
    text = render_config(surveys, owner_id, entries, server_by_address, ca_file)
    for secret_file in filter(None, (creds, *url_files)):
        save_credentials(secret_file)
    if path is None:
        print(text, end="", flush=True)
        if not sys.stdout.isatty():  # Otherwise the comments have just shown the findings.
            print_findings(surveys)
        return text
    if for_service:
        for zone_file in {survey.location.file for survey in surveys if survey.location.file}:
            check_zone_file_writable(zone_file)
        key_paths = {survey.location.settings.get("bind-key-file") for survey in surveys}
        text = copy_keys_and_update_paths(text, map(Path, filter(None, key_paths)), directory)
    _write_config(path, text)
    print_findings(surveys)
    _print_to_stderr(f"Wrote {path}")
    return text


def _parse_name_argument(argument: str) -> RequestedName:
    try:
        return _split_name_port_path(argument)
    except DnslbError:
        if "@" not in argument and "?" not in argument:
            raise
        # Passwords and query strings can contain any delimiter, so no part is safe to quote.
        raise DnslbError(
            "an argument with '@' or '?' is invalid (not shown, as it may contain credentials): "
            "expected NAME[:PORT][/PATH], with a port from 1 to 65535 and no URL scheme or login"
        ) from None


def _split_name_port_path(argument: str) -> RequestedName:
    quoted_arg = repr(argument[:80])
    if "://" in argument:
        host = argument.partition("://")[2].partition("/")[0]
        raise DnslbError(f"{quoted_arg} is a URL: give only the DNS name, {host}")
    argument, slash, path_text = argument.partition("/")
    path = _parse_path(slash + path_text) if path_text else ""
    if is_address(argument):
        raise DnslbError(f"{argument} is an IP address: give the DNS name that points to it")
    name, colon, port = argument.partition(":")
    if colon and not is_port(port):
        raise DnslbError(f"{quoted_arg}: expected a port from 1 to 65535 after the colon")
    try:
        name = to_name(name)
    except InvalidValue as error:
        raise DnslbError(str(error)) from error
    if "." not in name:
        raise DnslbError(
            f"{name} is not a fully qualified name: add its domain, as in {name}.example.org"
        )
    return RequestedName(name, int(port or 0), path)


def _parse_path(text: str) -> str:
    try:
        return str(REQUEST_PATH.read(text))
    except ValueError:
        raise DnslbError(f"{text[:80]!r}: expected {REQUEST_PATH.expected}") from None


def _settings_from_flags(flags: Sequence[str]) -> dict[str, str]:
    """Return ``--provider`` and the provider flags, by their TOML keys.

    Raises `DnslbError` for other flags and for literal secrets.
    """
    settings: dict[str, str] = {}
    for argument in scan_arguments(flags, FLAGS_BY_NAME):
        flag = FLAGS_BY_NAME[argument.name]
        value = argument.value or ""
        if flag is not Config.provider and not flag.is_per_provider:
            raise DnslbError(
                f"--{flag.name} is not a provider flag, so init does not take it: add it to "
                "the configuration afterwards"
            )
        if flag.kind is SECRET and not value.startswith(("env:", "file:")):
            raise DnslbError(
                f"--{flag.name} must be env:NAME or file:PATH, to keep the secret out of the "
                "configuration"
            )
        # Make paths absolute, since the daemon may start in another directory.
        settings[flag.key] = str(Path(value).absolute()) if flag.kind is PATH else value
    return settings


def _write_config(path: Path, text: str) -> None:
    try:
        with open(path, "w" if has_only_comments(path) else "x", encoding="utf-8") as file:
            file.write(text)
    except FileExistsError:
        raise DnslbError(f"{path} already exists; refusing to overwrite it") from None
    except OSError as error:
        raise DnslbError(f"{path} cannot be written: {error.strerror}") from error


def _run_plan(text: str, path: Path | None) -> int:
    """Run ``dnslb plan`` with the configuration ``text``, and return its exit code.

    Lowering the TTL of existing records is expected, and leaves that code 0.

    ``path`` is the file that has the configuration, or None if it went to standard output.
    """
    _print_to_stderr("Running dnslb plan with this configuration:")
    with TemporaryDirectory(prefix="dnslb-init-") as directory, redirect_stdout(sys.stderr):
        temp_path = Path(directory) / "dnslb.toml"
        temp_path.write_text(text, encoding="utf-8")
        flags = ["-cfg", str(temp_path), f"-state-dir={directory}"]
        names_by_file = {str(temp_path): str(path or "<stdout>")}
        try:
            return plan.run(
                flags,
                requires_readiness=True,
                names_by_file=names_by_file,
                folds_alerts=True,
                ignores_ttl=True,
            )
        except ConfigProblems as error:
            messages = (f"line {str(p).removeprefix(f'{temp_path}:')}" for p in error.problems)
            raise DnslbError(f"the configuration is incomplete: {'; '.join(messages)}") from error


def _print_to_stderr(*lines: str) -> None:
    for line in lines:
        print(line, file=sys.stderr)
