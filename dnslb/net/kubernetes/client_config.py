"""Loads a kubeconfig or a pod's service account with the `kubernetes` package. All calls block.

That package is large and slow to import, so only this module imports it, and only
`dnslb.net.kubernetes.connection` imports this module.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import urllib3
from kubernetes.client import Configuration
from kubernetes.client.rest import RESTClientObject
from kubernetes.config import ConfigException, exec_provider, incluster_config, kube_config

from dnslb.errors import ConfigError
from dnslb.net.clock import boot_s
from dnslb.net.http.proxy import proxy_for
from dnslb.net.kubernetes.credential_plugin import SUBPROCESS_MODULE_WITH_TIMEOUT

_TOKEN_AGE_S_MAX = 60.0
"""How long a token from a file is used before the file is read again, as in client-go."""


class NotInPod(ConfigError):
    """The environment lacks the variables that Kubernetes sets in every pod."""


class ClientConfig:
    """An API server's URL and credentials, from one of the package's loaders.

    The package renews the tokens of credential plugins. It never rereads a kubeconfig's token file,
    and rereads a pod's by the local time, which can step back. So if ``has_token_file`` is set,
    this class runs the loader again.
    """

    def __init__(self, loader: Any, *, has_token_file: bool) -> None:
        self._loader = loader
        self._has_token_file = has_token_file
        self._configuration = configuration = Configuration()
        # Ignore the package's proxy detection; `open_pool` applies dnslb's own.
        configuration.proxy = None
        configuration.no_proxy = ""
        loader.load_and_set(configuration)
        self._loaded_boot = boot_s()
        self.server_url = str(configuration.host)
        self.has_certificate = bool(configuration.cert_file)

    def open_pool(
        self, size: int, socket_options: list[tuple[int, int, int]]
    ) -> urllib3.PoolManager:
        """Return a pool that keeps up to ``size`` idle connections to the API server."""
        configuration = self._configuration
        configuration.connection_pool_maxsize = size
        configuration.socket_options = socket_options
        # A URL without a scheme means http, as in urllib3.
        url = self.server_url if "://" in self.server_url else f"http://{self.server_url}"
        configuration.proxy = configuration.proxy or proxy_for(url)
        pool: urllib3.PoolManager = RESTClientObject(configuration).pool_manager
        return pool

    def authorization(self) -> str:
        """Return the current Authorization header, or "". May run a credential plugin."""
        configuration = self._configuration
        with _translate_errors():
            if self._has_token_file and boot_s() - self._loaded_boot >= _TOKEN_AGE_S_MAX:
                self._loader.load_and_set(configuration)
                self._loaded_boot = boot_s()
            # The name of the only key depends on the package's version.
            keys = list(configuration.api_key)
            header = configuration.get_api_key_with_prefix(keys[0]) if keys else None
        scheme, _, credentials = (header or "").partition(" ")
        # A plugin may return an empty token, and a token file may end with a line break.
        return f"{scheme.title()} {credentials.strip()}" if credentials.strip() else ""


def load_service_account(directory: Path) -> ClientConfig:
    """Load the configuration of the pod that dnslb runs in. Raises `ConfigError` or `OSError`."""
    if not all(os.environ.get(f"KUBERNETES_SERVICE_{part}") for part in ("HOST", "PORT")):
        raise NotInPod("KUBERNETES_SERVICE_HOST or KUBERNETES_SERVICE_PORT is not set")
    token_path = directory / "token"
    ca_path = directory / "ca.crt"
    # The package's own errors do not name these files.
    for path in (token_path, ca_path):
        if not path.read_bytes().strip():
            raise ConfigError(f"{path} is empty")
    loader = incluster_config.InClusterConfigLoader(
        str(token_path), str(ca_path), try_refresh_token=False
    )
    with _translate_errors():
        return ClientConfig(loader, has_token_file=True)


def load_kubeconfig(path: Path, context: str = "") -> ClientConfig:
    """Load a context of a kubeconfig, by default the current one.

    Besides `ConfigError` and `OSError`, the package can raise any exception for an invalid file.
    """
    for module in (exec_provider, kube_config):
        vars(module)["subprocess"] = SUBPROCESS_MODULE_WITH_TIMEOUT
    with _translate_errors():
        # The constructor would split the path at each colon, and skip a missing file.
        merger = kube_config.KubeConfigMerger("")
        merger.load_config(str(path))
        loader = kube_config.KubeConfigLoader(
            merger.config, context or None, config_base_path=str(path.absolute().parent)
        )
        user_name = loader.current_context["context"].get("user")
        user = merger.config["users"].get_with_name(user_name, safe=True)
        return ClientConfig(loader, has_token_file=bool(user) and "tokenFile" in user["user"])


@contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        yield
    except ConfigException as error:
        raise ConfigError(str(error)) from error
