"""``dnslb config convert``: converts a YAML configuration of the Go dnslb to TOML.

The output may contain a password, so the file gets mode 0600. Existing files are never overwritten.
"""

import os
import sys
from collections.abc import Sequence
from pathlib import Path

from dnslb.cli.framework.arguments import parse_arguments
from dnslb.cli.framework.help_pages import CONFIG_CONVERT_PAGE
from dnslb.cli.framework.options import CONVERT_OWNER_FLAG, OUTPUT_FILE_FLAG
from dnslb.config.legacy.convert import convert_to_toml
from dnslb.config.syntax.errors import ConfigProblems
from dnslb.config.syntax.text_file import read_text_file
from dnslb.errors import DnslbError, Problem
from dnslb.net.system.yaml_nodes import FILE_BYTES_MAX, YamlFile, parse_yaml

USAGE = CONFIG_CONVERT_PAGE.usage


def run(argv: Sequence[str]) -> int:
    """Run ``dnslb config convert``, and return 0. Raises `DnslbError` on failure."""
    options = (OUTPUT_FILE_FLAG, CONVERT_OWNER_FLAG)
    arguments = parse_arguments(argv, options, USAGE, takes_daemon_flags=False)
    arguments.reject_repeated_options()
    yaml_config = _read_yaml(arguments.single_positional("file", USAGE))
    if isinstance(yaml_config, Problem):
        raise ConfigProblems((yaml_config,))
    conversion = convert_to_toml(yaml_config, arguments[CONVERT_OWNER_FLAG])
    for warning in conversion.warnings:
        print(f"dnslb: warning: {warning}", file=sys.stderr)
    path = arguments[OUTPUT_FILE_FLAG]
    if path is None:
        sys.stderr.flush()
        print(conversion.toml, end="")
        return 0
    _write_new_file(path, conversion.toml)
    print(f"Wrote {path} (mode 0600). Next: dnslb check --config {path}")
    return 0


def _write_new_file(path: Path, text: str) -> None:
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        with open(descriptor, "w", encoding="utf-8") as file:
            file.write(text)
    except FileExistsError:
        raise DnslbError(f"{str(path)!r} already exists; refusing to overwrite it") from None
    except OSError as error:
        raise DnslbError(f"{str(path)!r} cannot be written: {error.strerror}") from error


def _read_yaml(path: str) -> YamlFile | Problem:
    """Read and parse a YAML file, or return the error that prevents it."""
    name = path if path.isprintable() else repr(path)
    text = read_text_file(path, name, FILE_BYTES_MAX)
    return text if isinstance(text, Problem) else parse_yaml(name, text)
