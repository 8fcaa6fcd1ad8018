"""Writes the files for connecting to the double: CA, kubeconfig, token and service account."""

import json
import ssl
from pathlib import Path

from tests.doubles.kubernetes_api.server import KubernetesApi
from tests.doubles.pki import Authority

NAMESPACE = "dns"
NAME = "dnslb"
USER = "system:serviceaccount:dns:dnslb"


class ClientFiles:
    """Files below ``directory`` for clients of ``api``; `write` them once the port is known."""

    def __init__(self, directory: Path, api: KubernetesApi) -> None:
        self.api = api
        self.directory = directory
        self.authority = Authority(directory / "pki")
        self._server_tls_files = self.authority.issue("127.0.0.1", "localhost", name="server")
        self.port = 0
        self._users_by_client: dict[str, str] = {}

    @property
    def url(self) -> str:
        return f"https://127.0.0.1:{self.port}"

    def server_tls_context(self) -> ssl.SSLContext:
        """Return the server's context, which accepts but does not require client certificates."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        assert self._server_tls_files.cert is not None
        context.load_cert_chain(self._server_tls_files.cert, self._server_tls_files.key)
        context.load_verify_locations(self.authority.ca_file)
        context.verify_mode = ssl.CERT_OPTIONAL
        return context

    def write_kubeconfig(
        self,
        name: str,
        user: dict[str, object],
        *,
        ca_file: Path | None = None,
        server: str | None = None,
    ) -> Path:
        """Write a kubeconfig as JSON, which is valid YAML. Relative paths refer to its
        directory.
        """
        cluster = {
            "server": server or self.url,
            "certificate-authority": str(ca_file or self.authority.ca_file),
        }
        path = self.directory / f"{name}.kubeconfig"
        path.write_text(
            json.dumps(
                {
                    "apiVersion": "v1",
                    "kind": "Config",
                    "current-context": "here",
                    "contexts": [{"name": "here", "context": {"cluster": "c", "user": "u"}}],
                    "clusters": [{"name": "c", "cluster": cluster}],
                    "users": [{"name": "u", "user": user}],
                }
            )
        )
        path.chmod(0o600)
        return path

    def write_token_kubeconfig(self, name: str, *, user: str = USER) -> Path:
        """Write a kubeconfig whose token is in a separate file, ``<name>.token``."""
        token = f"token-of-{name}"
        self._users_by_client[name] = user
        self.api.allow_token(token, user)
        token_file = self.directory / f"{name}.token"
        token_file.write_text(token)
        return self.write_kubeconfig(name, {"tokenFile": str(token_file)})

    def reread_tokens(self) -> None:
        """Accept only the tokens that are now in the files."""
        self.api.users_by_token = {
            (self.directory / f"{name}.token").read_text(): user
            for name, user in self._users_by_client.items()
        }

    def rotate_token(self, name: str, token: str) -> None:
        """Replace a token in its file as a kubelet does, and invalidate the old one."""
        user = self.api.users_by_token.pop((self.directory / f"{name}.token").read_text())
        self.api.users_by_token[token] = user
        (self.directory / f"{name}.token").write_text(token)

    def write_service_account(self) -> Path:
        """A directory as it is mounted into a pod."""
        directory = self.directory / "serviceaccount"
        directory.mkdir(exist_ok=True)
        token = "token-of-the-pod"
        self.api.allow_token(token, USER)
        (directory / "token").write_text(token)
        (directory / "ca.crt").write_bytes(self.authority.ca_file.read_bytes())
        (directory / "namespace").write_text(NAMESPACE)
        return directory
