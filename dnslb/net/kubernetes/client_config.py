"""Loads a kubeconfig or a pod's service account with the `kubernetes` package. All calls block.

That package is large and slow to import, so only this module imports it, and only
`dnslb.net.kubernetes.connection` imports this module.
"""

import os
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import urllib3
from kubernetes.client import Configuration
from kubernetes.client.rest import RESTClientObject
from kubernetes.config import ConfigException, exec_provider, incluster_config, kube_config
from urllib3.util import resolve_cert_reqs

from dnslb.errors import ConfigError
from dnslb.net.http.proxy import proxy_for
from dnslb.net.kubernetes.credential_plugin import SUBPROCESS_MODULE_WITH_TIMEOUT
from dnslb.net.kubernetes.kubeconfig_file import read_kubeconfig, read_token_file, select_context
from dnslb.net.library_tls import configure_urllib3
from dnslb.net.system.replaced_files import FileSignature, file_signatures
from dnslb.net.trust import Trust, new_client_context

_ENTRY_NAME = "selected"
"""Replaces the names in a kubeconfig, which the package would quote in its errors."""


class NotInPod(ConfigError):
    """The environment lacks the variables that Kubernetes sets in every pod."""


class ClientConfig:
    """An API server's URL and credentials, from one of the package's loaders.

    ``files`` has the files that it came from, as they were just before. ``context`` is the name of
    the kubeconfig's context. The package renews the tokens of credential plugins.
    """

    def __init__(self, loader: Any, files: dict[Path, FileSignature], context: str = "") -> None:
        self.files = files
        self.context = context
        self._configuration = configuration = Configuration()
        # Ignore the package's proxy detection; `open_pool` applies dnslb's own.
        configuration.proxy = None
        configuration.no_proxy = ""
        loader.load_and_set(configuration)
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
        configure_urllib3()  # for an HTTPS proxy
        pool: urllib3.PoolManager = RESTClientObject(configuration).pool_manager
        if url.startswith("https"):
            _load_tls_files(pool.connection_pool_kw, configuration.proxy or "")
        return pool

    def authorization(self) -> str:
        """Return the current Authorization header, or "". May run a credential plugin."""
        configuration = self._configuration
        with _translate_errors():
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
    files = file_signatures((token_path, ca_path))
    # The package's own errors do not name these files.
    for path in (token_path, ca_path):
        if not path.read_bytes().strip():
            raise ConfigError(f"{path} is empty")
    loader = incluster_config.InClusterConfigLoader(
        str(token_path), str(ca_path), try_refresh_token=False
    )
    with _translate_errors():
        return ClientConfig(loader, files)


def load_kubeconfig(path: Path, context: str = "") -> ClientConfig:
    """Load a context of a kubeconfig, by default the current one.

    Besides `ConfigError` and `OSError`, the package can raise any exception for an invalid file.
    """
    for module in (exec_provider, kube_config):
        vars(module)["subprocess"] = SUBPROCESS_MODULE_WITH_TIMEOUT
    files = file_signatures([path])
    directory = path.absolute().parent
    selected = select_context(read_kubeconfig(path), context)
    for field, file in selected.files(directory).items():
        files |= file_signatures([file])
        try:
            file.open("rb").close()
        except OSError as error:
            raise ConfigError(f"cannot read the file in its {field}: {error.strerror}") from None
    user = dict(selected.user)
    if "token" in user and "tokenFile" in user:
        # Unlike kubectl, the package would ignore the file.
        files |= file_signatures([directory / str(user["tokenFile"])])
        user["token"] = read_token_file(user, directory) or user["token"]
    document = {
        "contexts": [
            {"name": _ENTRY_NAME, "context": {"cluster": _ENTRY_NAME, "user": _ENTRY_NAME}}
        ],
        "clusters": [{"name": _ENTRY_NAME, "cluster": selected.cluster}],
        "users": [{"name": _ENTRY_NAME, "user": user}],
    }
    _forget_deleted_temp_files()
    with _translate_errors():
        loader = kube_config.KubeConfigLoader(
            document, _ENTRY_NAME, config_base_path=str(directory)
        )
        return ClientConfig(loader, files, selected.name)


def _forget_deleted_temp_files() -> None:
    """Make the package write embedded certificates again, if /tmp has been cleaned."""
    path_by_content = vars(kube_config)["_temp_files"]
    for content, path in list(path_by_content.items()):
        if not os.path.exists(path):
            path_by_content.pop(content, None)


def _load_tls_files(pool_options: dict[str, Any], proxy: str) -> None:
    """Replace the files in a pool's options with a TLS context that has their content.

    urllib3 would read them for each connection, when they may be deleted or half replaced.
    """

    def refuse_to_prompt() -> str:
        raise ConfigError("its client key is encrypted; store it without a passphrase")

    ca_file = pool_options.pop("ca_certs")
    cert_file = pool_options.pop("cert_file")
    key_file = pool_options.pop("key_file")
    if resolve_cert_reqs(pool_options["cert_reqs"]) == ssl.CERT_NONE:
        context = new_client_context(Trust.ANY_SERVER)
    else:
        context = new_client_context(Trust.OWN_CAS if ca_file else Trust.SYSTEM)
    context.hostname_checks_common_name = False  # as in kubectl
    try:
        if ca_file:
            context.load_verify_locations(ca_file)
    except ssl.SSLError:
        raise ConfigError("its CA certificate is not valid PEM") from None
    try:
        if cert_file:
            context.load_cert_chain(cert_file, key_file, refuse_to_prompt)
    except ssl.SSLError:
        raise ConfigError("its client certificate and key are invalid, or do not match") from None
    pool_options["ssl_context"] = context
    if ca_file and proxy.startswith("https"):  # The proxy gets another context.
        pool_options["ca_cert_data"] = b"".join(context.get_ca_certs(binary_form=True))


@contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        yield
    except ConfigException as error:
        raise ConfigError(str(error)) from error
