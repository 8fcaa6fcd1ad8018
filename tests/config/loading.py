"""Loads a configuration from a text, arguments and an environment.

The machine's own environment is never used.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path

from dnslb.config.config import Config
from dnslb.config.load import load_config
from dnslb.config.syntax.errors import ConfigProblems

MINIMAL_ARGV = ("-election", "singleton", "-instance-id", "one")


class ConfigLoader:
    """Writes a file and loads it; ``problems`` shortens the file's path to its name."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.file = directory / "dnslb.toml"

    def load(
        self,
        toml: str | None = None,
        argv: Sequence[str] = MINIMAL_ARGV,
        environ: Mapping[str, str] | None = None,
    ) -> Config:
        if toml is not None:
            self.file.write_text(toml)
            argv = ["-cfg", str(self.file), *argv]
        return load_config(argv, environ or {})

    def problems(
        self,
        toml: str | None = None,
        argv: Sequence[str] = MINIMAL_ARGV,
        environ: Mapping[str, str] | None = None,
    ) -> list[str]:
        """Return all error messages; an empty result means that the configuration is valid."""
        try:
            self.load(toml, argv, environ)
        except ConfigProblems as error:
            return [self._strip_directory(str(problem)) for problem in error.problems]
        return []

    def warnings(
        self,
        toml: str | None = None,
        argv: Sequence[str] = MINIMAL_ARGV,
        environ: Mapping[str, str] | None = None,
    ) -> list[str]:
        return [self._strip_directory(text) for text in self.load(toml, argv, environ).warnings]

    def _strip_directory(self, text: str) -> str:
        return text.replace(f"{self.directory}/", "")
