"""Chooses the kubeconfig and the context through which a discovery source reads its cluster."""

import os
from collections.abc import Mapping
from pathlib import Path

from dnslb.errors import ConfigError
from dnslb.net.kubernetes.kubeconfig_file import find_entry, read_kubeconfig


class KubeconfigSelector:
    """The kubeconfigs of all discovery sources of one process.

    The current context of each is remembered when it is first read, so that a later ``kubectl
    config use-context`` cannot put another cluster's addresses into DNS. ``default`` is the
    kubeconfig for sources that name none.
    """

    def __init__(self, default: Path | None = None) -> None:
        self._default_paths = (default,) if default else _env_kubeconfigs()
        self._context_by_paths: dict[tuple[Path, ...], str] = {}

    def remember_context(self, explicit_path: str) -> str:
        """Return the first valid current context seen in a source's kubeconfig, or "". Blocks."""
        paths = self._kubeconfig_paths(explicit_path)
        documents = [] if paths in self._context_by_paths else list(map(_load_kubeconfig, paths))
        name = next(filter(None, (document.get("current-context") for document in documents)), "")
        if any(find_entry(document, "context", name) for document in documents):
            self._context_by_paths.setdefault(paths, str(name))
        return self._context_by_paths.get(paths, "")

    def choose(self, explicit_path: str, context: str) -> tuple[Path | None, str]:
        """Return the file and the context for a source's parameters; no file in a pod. Blocks.

        Raises `ConfigError` if the context does not exist.
        """
        if not (paths := self._kubeconfig_paths(explicit_path)):
            if context:
                raise ConfigError(f"The context {context!r} needs a kubeconfig.")
            return None, ""
        name = context or self.remember_context(explicit_path)
        docs_by_path = {path: document for path in paths if (document := _load_kubeconfig(path))}
        if not (name and docs_by_path):
            return paths[0], name  # Loading this file reports what is wrong with it.
        for path, document in docs_by_path.items():
            if find_entry(document, "context", name):
                return path, name
        advice = (
            "" if context else ", which dnslb has used since it started; set context= to change it"
        )
        paths_text = os.pathsep.join(map(str, paths))
        raise ConfigError(f"The kubeconfig {paths_text} has no context {name!r}{advice}.")

    def _kubeconfig_paths(self, explicit_path: str) -> tuple[Path, ...]:
        return (Path(explicit_path),) if explicit_path else self._default_paths


def read_user_entry(kubeconfig: Path, context: str) -> Mapping[str, object]:
    """Return the user of a context, by default the current one; {} if it cannot be found."""
    document = _load_kubeconfig(kubeconfig)
    user = find_entry(document, "context", context or document.get("current-context")).get("user")
    return find_entry(document, "user", user)


def _env_kubeconfigs() -> tuple[Path, ...]:
    """Return the files in ``KUBECONFIG``, or none in a pod, which has its service account."""
    if os.environ.get("KUBERNETES_SERVICE_HOST"):
        return ()
    return tuple(map(Path, filter(None, os.environ.get("KUBECONFIG", "").split(os.pathsep))))


def _load_kubeconfig(kubeconfig: Path) -> Mapping[str, object]:
    try:
        return read_kubeconfig(kubeconfig)
    except OSError, ValueError, ConfigError:
        return {}  # Loading the client configuration reports this error.
