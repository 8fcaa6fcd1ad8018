"""A minimal parser for a systemd unit file and its drop-ins.

It does not validate the file; `systemd-analyze verify` does.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from tests.repository import ROOT

DIRECTORY = ROOT / "docs/deploy/systemd"
_SPECIFIER_PATTERN = re.compile(r"%(.)")


@dataclass(frozen=True)
class SystemdUnit:
    """A parsed unit. ``settings`` maps (section, key) to its values, in order."""

    name: str
    settings: Mapping[tuple[str, str], list[str]]

    @classmethod
    def read(cls, name: str, *drop_ins: str) -> SystemdUnit:
        settings: dict[tuple[str, str], list[str]] = {}
        for path in (name, *(f"{name}.d/{drop_in}" for drop_in in drop_ins)):
            for section, key, value in _parse_settings(DIRECTORY / path):
                settings.setdefault((section, key), []).append(value)
        return cls(name, settings)

    def service_values(self, key: str) -> list[str]:
        return [self.expand_specifiers(value) for value in self.settings.get(("Service", key), [])]

    def single_service_value(self, key: str) -> str:
        (value,) = self.service_values(key)
        return value

    @property
    def credentials_dir(self) -> str:
        return f"/run/credentials/{self.name}"

    def expand_specifiers(self, value: str) -> str:
        """Expand the specifiers of systemd.unit(5) that the files use. Raises KeyError
        for others.
        """
        values_by_specifier = {"d": self.credentials_dir, "S": "/var/lib", "t": "/run", "%": "%"}
        return _SPECIFIER_PATTERN.sub(lambda match: values_by_specifier[match[1]], value)

    @property
    def credential_files(self) -> dict[str, str]:
        """Credentials: name → the file of the host."""
        pairs = (value.partition(":") for value in self.service_values("LoadCredential"))
        return {name: source_path for name, _, source_path in pairs}

    @property
    def environ(self) -> dict[str, str]:
        """Return the variables of Environment=, without those that systemd adds."""
        pairs = (value.partition("=") for value in self.service_values("Environment"))
        return {name: value for name, _, value in pairs}


def _parse_settings(path: Path) -> Iterable[tuple[str, str, str]]:
    section = ""
    for line in path.read_text().splitlines():
        if not line or line[0] in "#;":
            continue
        if line[0] == "[":
            section = line.strip("[]")
            continue
        key, separator, value = line.partition("=")
        assert separator, line
        assert section, line
        yield section, key, value
