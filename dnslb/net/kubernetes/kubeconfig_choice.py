"""Chooses the kubeconfig and the context through which a discovery source reads its cluster."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

from dnslb.errors import ConfigError


class KubeconfigChoice:
    """The kubeconfigs of all discovery sources of one process.

    The current context of each is remembered when it is first read, so that a later ``kubectl
    config use-context`` cannot put another cluster's addresses into DNS. ``default`` is the
    kubeconfig for sources that name none.
    """

    def __init__(self, default: Path | None = None) -> None:
        self._defaults = (default,) if default else _from_environment()
        self._first_contexts: dict[tuple[Path, ...], str] = {}

    def remember_context(self, given: str) -> str:
        """Return the first valid current context seen in a source's kubeconfig, or "". Blocks."""
        paths = self._paths(given)
        files = [] if paths in self._first_contexts else list(map(_read, paths))
        name = next(filter(None, (whole.get("current-context") for whole in files)), "")
        if any(_entry(whole, "context", name) for whole in files):
            self._first_contexts.setdefault(paths, str(name))
        return self._first_contexts.get(paths, "")

    def choose(self, given: str, context: str) -> tuple[Path | None, str]:
        """Return the file and the context for a source's parameters; no file in a pod. Blocks.

        Raises `ConfigError` if the context does not exist.
        """
        if not (paths := self._paths(given)):
            if context:
                raise ConfigError(f"The context {context!r} needs a kubeconfig.")
            return None, ""
        name = context or self.remember_context(given)
        files = {path: whole for path in paths if (whole := _read(path))}
        if not (name and files):
            return paths[0], name  # Loading this file reports what is wrong with it.
        for path, whole in files.items():
            if _entry(whole, "context", name):
                return path, name
        why = (
            "" if context else ", which dnslb has used since it started; set context= to change it"
        )
        shown = os.pathsep.join(map(str, paths))
        raise ConfigError(f"The kubeconfig {shown} has no context {name!r}{why}.")

    def _paths(self, given: str) -> tuple[Path, ...]:
        return (Path(given),) if given else self._defaults


def user_entry(kubeconfig: Path, context: str) -> Mapping[str, object]:
    """Return the user of a context, by default the current one; {} if it cannot be found."""
    whole = _read(kubeconfig)
    user = _entry(whole, "context", context or whole.get("current-context")).get("user")
    return _entry(whole, "user", user)


def as_mapping(value: object) -> Mapping[str, object]:
    return value if isinstance(value, Mapping) else {}


def _from_environment() -> tuple[Path, ...]:
    """Return the files in ``KUBECONFIG``, or none in a pod, which has its service account."""
    if os.environ.get("KUBERNETES_SERVICE_HOST"):
        return ()
    return tuple(map(Path, filter(None, os.environ.get("KUBECONFIG", "").split(os.pathsep))))


def _read(kubeconfig: Path) -> Mapping[str, object]:
    import yaml  # noqa: PLC0415 - lazy: seldom needed

    try:
        return as_mapping(yaml.safe_load(kubeconfig.read_text(encoding="utf-8")))
    except (OSError, ValueError, RecursionError, yaml.YAMLError):
        return {}  # Loading the client configuration reports this error.


def _entry(whole: Mapping[str, object], kind: str, name: object) -> Mapping[str, object]:
    items = whole.get(f"{kind}s")
    for item in map(as_mapping, items if isinstance(items, list) else ()):
        if item.get("name") == name:
            return as_mapping(item.get(kind))
    return {}
