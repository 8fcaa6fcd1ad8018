"""Lists the programs and files that a configuration needs on its host, apart from its secrets."""

import importlib.util
import os
import re
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Literal, NamedTuple

from dnslb.config.config import Config
from dnslb.config.provider_sections import ExecConfig, FileConfig, OctodnsConfig, Route53Config
from dnslb.config.syntax.errors import read_error_text
from dnslb.discovery.kubernetes.source_url import K8S, parse_url
from dnslb.model.checks.exec_check import EXEC
from dnslb.net.system.file_io_timeouts import call_with_timeout
from dnslb.net.system.file_patterns import expand_pattern, is_pattern
from dnslb.net.system.programs import is_misplaced_url, not_executable_reason

type Purpose = Literal[
    "send notifications", "update DNS", "run health checks", "discover endpoints"
]
_INTERPRETER_PATTERN = re.compile(r"(ba|da|z)?sh|python[\d.]*|perl|ruby|node|php")
_PLAIN_PATH_PATTERN = re.compile(r"/[\w./+-]+")
_VALUE_OPTIONS_BY_WRAPPER = {
    "env": ("-u", "--unset", "-C", "--chdir", "-S", "--split-string"),
    "nice": ("-n", "--adjustment"),
    "nohup": (),
    "timeout": ("-s", "--signal", "-k", "--kill-after"),
}
"""The programs that run another one on this host, and their options that take a value."""
_WRAPPER_ARGUMENT_PATTERN = re.compile(r"-|\w+=|[\d.]+[smhd]?$")
"""An option, an environment variable or a duration."""


class Requirement(NamedTuple):
    """Something that must exist on every host that runs a configuration."""

    kind: Literal["program", "file", "files", "directory", "Python package"]
    name: str
    purpose: Purpose

    def __str__(self) -> str:
        return f"{self._description}, to {self.purpose}"

    @property
    def _description(self) -> str:
        is_kubernetes = (self.kind, self.name) == ("Python package", "kubernetes")
        return (
            f"the {self.kind} {self.name}{' (Debian: dnslb-kubernetes)' if is_kubernetes else ''}"
        )

    def unmet_reason(self) -> str | None:
        """Return why this process cannot use it, or None if it can. Blocks."""
        if self.kind == "program":
            return not_executable_reason(self.name)
        if self.kind == "Python package":
            is_installed = importlib.util.find_spec(self.name) is not None
            return None if is_installed else f"{self._description} is not installed"
        try:
            return call_with_timeout(self._open_files)
        except OSError as error:
            return read_error_text(error.filename or self.name, error.strerror)

    def _open_files(self) -> str | None:
        """Return the reason if there is no file to open. Blocks, and may raise `OSError`."""
        paths = expand_pattern(self.name) if self.kind == "files" else [self.name]
        for path in paths:
            os.close(os.open(path, os.O_RDONLY | os.O_NONBLOCK))
        return None if paths else f"{self.name} matches no file"


def host_requirements(config: Config, own_dir: Path = Path("/etc/dnslb")) -> list[Requirement]:
    """Return each requirement once. ``own_dir`` is where dnslb is configured. Reads no files."""
    requirements: list[Requirement] = []
    if config.notify:
        for receiver in config.notify.receivers:
            requirements += _command(receiver.command, "send notifications", own_dir)
    for provider_config in config.provider_configs:
        requirements += _provider_requirements(provider_config, own_dir)
    requirements += _check_requirements(config, own_dir)
    requirements += _discovery_requirements(config)
    unique: dict[tuple[str, Purpose], Requirement] = {}
    for requirement in requirements:
        unique.setdefault((requirement.name, requirement.purpose), requirement)
    return list(unique.values())


def _command(argv: Sequence[str], purpose: Purpose, own_dir: Path) -> Iterator[Requirement]:
    """Yield what a command runs, and the files in ``own_dir`` that it names.

    Other arguments may be secret, or name files that the command creates or that another host has.
    """
    has_own_path = any(argument.startswith("PATH=") for argument in argv)
    for requirement in _programs_and_script(argv, purpose):
        if "/" in requirement.name or requirement.name == argv[0] or not has_own_path:
            yield requirement
    own_file_pattern = rf"""(?<![^\s='"]){re.escape(str(own_dir))}/[\w./+-]+(?![^\s'",;])"""
    for argument in argv[1:]:
        paths = re.findall(own_file_pattern, argument)
        yield from (Requirement("file", path, purpose) for path in paths)


def _programs_and_script(argv: Sequence[str], purpose: Purpose) -> Iterator[Requirement]:
    """Yield a command's program, then the one that it wraps or the script that it interprets."""
    if not argv or is_misplaced_url(argv[0]):
        return
    yield Requirement("program", argv[0], purpose)
    program = Path(argv[0]).name
    if (value_options := _VALUE_OPTIONS_BY_WRAPPER.get(program)) is not None:
        index = 1
        while index < len(argv) and _WRAPPER_ARGUMENT_PATTERN.match(argv[index]):
            index += 2 if argv[index] in value_options else 1
        yield from _programs_and_script(argv[index:], purpose)
    if not _INTERPRETER_PATTERN.fullmatch(program):
        return
    operand = next((argument for argument in argv[1:] if not argument.startswith("-")), "")
    # After an option, the operand may be the option's value instead, such as inline code.
    if operand and (operand == argv[1] or _PLAIN_PATH_PATTERN.fullmatch(operand)):
        yield Requirement("file", operand, purpose)


def _provider_requirements(config: Config, own_dir: Path) -> Iterator[Requirement]:
    match section := config.section:
        case ExecConfig():
            yield from _command(shlex.split(section.command), "update DNS", own_dir)
        case FileConfig():
            yield Requirement("directory", str(section.directory), "update DNS")
            yield from (Requirement("file", str(path), "update DNS") for _, path in section.zones)
            yield from _command(shlex.split(section.reload_command or ""), "update DNS", own_dir)
        case OctodnsConfig():
            yield Requirement("Python package", section.class_name.partition(".")[0], "update DNS")
        case Route53Config():
            yield Requirement("Python package", "botocore", "update DNS")
            if section.credentials_file is not None:
                yield Requirement("file", str(section.credentials_file), "update DNS")
        case _:
            pass


def _check_requirements(config: Config, own_dir: Path) -> Iterator[Requirement]:
    for lb in config.lbs_and_templates:
        for endpoint in lb.configured_endpoints:
            if endpoint.monitor.protocol == EXEC:
                yield from _command(endpoint.monitor.argv, "run health checks", own_dir)
            for path in endpoint.monitor.client_certificate or ():
                yield Requirement("file", path, "run health checks")


def _discovery_requirements(config: Config) -> Iterator[Requirement]:
    for lb in config.lbs_and_templates:
        for source in lb.places:
            path = source
            if source.startswith(K8S):
                yield Requirement("Python package", "kubernetes", "discover endpoints")
                path = parse_url(source).kubeconfig
            if path.startswith("/"):
                has_many = path == source and is_pattern(path)
                yield Requirement("files" if has_many else "file", path, "discover endpoints")
