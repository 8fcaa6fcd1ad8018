"""``dnslb config``: prints the sample configuration, or runs the conversion of a YAML file."""

from collections.abc import Sequence
from importlib.resources import files

from dnslb.cli import config_convert
from dnslb.cli.framework.arguments import parse_arguments
from dnslb.cli.framework.help_pages import CONFIG_SAMPLE_PAGE
from dnslb.errors import DnslbError
from dnslb.model.typo_hints import typo_hint


def run(argv: Sequence[str]) -> int:
    """Run a subcommand of ``dnslb config``, and return 0. Raises `DnslbError` on failure."""
    handlers = {"sample": _print_sample, "convert": config_convert.run}
    action, *arguments = argv or [""]
    if action not in handlers:
        hint = (f", not {action[:80]!r}" if action else "") + typo_hint(action, handlers)
        raise DnslbError(f"'dnslb config' needs the subcommand sample or convert{hint}")
    return handlers[action](arguments)


def _print_sample(argv: Sequence[str]) -> int:
    usage = CONFIG_SAMPLE_PAGE.usage
    if parse_arguments(argv, (), usage, takes_daemon_flags=False).args:
        raise DnslbError(f"config sample takes no argument; redirect its output\nusage: {usage}")
    print(files("dnslb.config").joinpath("sample.toml").read_text(encoding="utf-8"), end="")
    return 0
