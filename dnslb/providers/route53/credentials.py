"""Finds AWS credentials and signs Route 53 requests, both with botocore.

botocore is slow to import, and may read files or call AWS to get credentials. Both therefore happen
in a thread, when the first request is signed. botocore also refreshes temporary credentials only
when they are used, so a source that fails or hangs must not stop requests before they expire.
"""

import logging
import os
from collections.abc import Callable
from importlib.util import find_spec
from pathlib import Path
from typing import Any, NamedTuple

import trio
lazy from botocore.auth import SigV4Auth
lazy from botocore.awsrequest import AWSRequest
lazy from botocore.exceptions import ConfigParseError, ProfileNotFound
lazy from botocore.session import Session

from dnslb.errors import ConfigError, ProviderError, ProviderRefusal, ProviderTemporary
from dnslb.providers.common.http_api import Authorization
from dnslb.providers.route53.signing_region import signing_region
lazy from dnslb.net.library_tls import configure_urllib3

log = logging.getLogger(__name__)

FETCH_TIMEOUT_S = 15.0
REFRESH_WAIT_S_MAX = 1.0
"""The longest wait for new credentials while the current ones are still valid."""
VALIDITY_S_MIN = 10
"""Credentials that expire sooner than this count as expired."""
THREADS_MAX = 4
"""The most threads that may wait for credentials, so that a hanging source cannot use up all."""


class NoCredentials(ProviderTemporary):
    """The AWS credential chain found nothing.

    This may be temporary, because botocore also finds nothing while the metadata service is down.
    """


class FoundCredentials(NamedTuple):
    """The result of a search in the AWS credential chain."""

    source: str
    """botocore's name for the source, such as "env" or "iam-role"."""
    access_key: str
    secret_key: str
    is_temporary: bool


class _IssuedCredentials(NamedTuple):
    """botocore's objects for a source of credentials, and for what that source last returned."""

    source: Any
    """botocore's credentials object, which refreshes temporary credentials by itself."""
    keys: Any
    """The access key, the secret key and the session token."""

    @property
    def is_valid(self) -> bool:
        """Whether the credentials have not expired. Static credentials never do."""
        can_expire = hasattr(self.source, "refresh_needed")
        return not (can_expire and self.source.refresh_needed(VALIDITY_S_MIN))


def _describe_credential_error(error: BaseException) -> str:
    """Return why a credential source failed, without a command's output, which may hold secrets."""
    if getattr(error, "kwargs", {}).get("provider") == "custom-process":
        return (
            "the credential_process command of the AWS profile failed; to see why, run the command "
            "as the user that runs dnslb"
        )
    return str(error)


def _reword_refresh_warning(record: logging.LogRecord) -> bool:
    """Replace botocore's warning about a failed refresh, which quotes the error, with our own."""
    log_values = (*(record.exc_info or ()), *(record.args or ()))
    if error := next((arg for arg in log_values if isinstance(arg, BaseException)), None):
        record.msg = "could not refresh the AWS credentials; DNS updates stop if they expire: %s"
        record.args = (_describe_credential_error(error),)
        record.exc_info = None
    return True


logging.getLogger("botocore.credentials").addFilter(_reword_refresh_warning)


class AwsSigner:
    """Implements `RequestSigner` with the standard AWS credential chain.

    ``profile`` selects a profile of the AWS configuration files. ``credentials_file`` replaces
    those files and the key in the environment. ``mask_secret`` receives each secret, so that it can
    be hidden in logs. Raises `ConfigError` if botocore is not installed.
    """

    def __init__(
        self,
        url: str,
        profile: str | None = None,
        mask_secret: Callable[[str], None] = lambda _: None,
        credentials_file: Path | None = None,
    ) -> None:
        if find_spec("botocore") is None:
            raise ConfigError(
                "provider route53 requires the Python package botocore, which is not installed; "
                "install dnslb with its route53 extra, as described in docs/providers/route53.md"
            )
        self._url = url
        # botocore ignores a key in the environment if it is given a profile.
        self._profile = profile or ("default" if credentials_file else None)
        self._file = credentials_file
        self._mask_secret = mask_secret
        self._credentials: _IssuedCredentials | None = None
        self._first_lookup_lock = trio.Lock()
        self._thread_limiter = trio.CapacityLimiter(THREADS_MAX)

    async def sign(self, method: str, url: str, body: bytes) -> Authorization:
        keys = (await self._get_credentials()).keys
        secrets = tuple(filter(None, (keys.access_key, keys.secret_key, keys.token)))
        for secret in secrets:
            self._mask_secret(secret)

        request = AWSRequest(method, url, data=body)
        SigV4Auth(keys, "route53", signing_region(self._url)).add_auth(request)
        signature = request.headers["Authorization"].rpartition("Signature=")[2]
        return Authorization(dict(request.headers), secrets, signature)

    async def find_credentials(self) -> FoundCredentials:
        """Return the current credentials and their source. Raises `ProviderError`."""
        source, keys = await self._get_credentials()
        return FoundCredentials(source.method, keys.access_key, keys.secret_key, bool(keys.token))

    def renew(self) -> None:
        """Search for credentials again, because AWS has rejected the current ones. This blocks."""
        try:
            self._fetch_credentials(should_search=True)
        except ProviderError as error:
            log.warning("could not reload the AWS credentials; keeping the old ones: %s", error)

    async def _get_credentials(self) -> _IssuedCredentials:
        if self._credentials is not None and self._credentials.is_valid:
            await self._refresh()
            return self._credentials
        with trio.move_on_after(FETCH_TIMEOUT_S):
            if self._credentials is not None:
                return await self._fetch_in_thread()
            async with self._first_lookup_lock:  # Concurrent first requests share one search.
                return await self._fetch_in_thread()
        raise ProviderTemporary(
            f"getting AWS credentials took longer than {FETCH_TIMEOUT_S:g} s, so Route 53 was not "
            "contacted; check this machine's access to AWS STS or the metadata service"
        )

    async def _refresh(self) -> None:
        """Let botocore refresh the valid credentials if that is due, but wait only briefly."""
        if self._thread_limiter.borrowed_tokens:
            return  # An earlier request has started a refresh.
        try:
            with trio.move_on_after(REFRESH_WAIT_S_MAX):
                await self._fetch_in_thread()
        except ProviderError as error:
            log.warning(
                "could not refresh the AWS credentials; using the current ones until they expire: "
                "%s",
                error,
            )

    async def _fetch_in_thread(self) -> _IssuedCredentials:
        return await trio.to_thread.run_sync(
            self._fetch_credentials, abandon_on_cancel=True, limiter=self._thread_limiter
        )

    def _fetch_credentials(self, *, should_search: bool = False) -> _IssuedCredentials:
        """Return the current credentials; ``should_search`` searches the chain first. Blocks."""
        source = None if should_search or self._credentials is None else self._credentials.source
        try:
            signing_region(self._url)  # The first call reads files, so make it in this thread.
            source = source or self._create_session().get_credentials()
            frozen_keys = source and source.get_frozen_credentials()
        except ConfigParseError as error:
            # Hide the cause, which quotes the invalid line and may thus contain the secret key.
            raise ProviderRefusal(
                f"cannot get AWS credentials, because {error.kwargs['path']} is not a valid AWS "
                "credentials or configuration file; docs/providers/route53.md has an example"
            ) from None
        except ProfileNotFound as error:
            if self._file is not None:
                raise ProviderRefusal(
                    f"cannot get AWS credentials: {self._file} is missing, is not readable by this "
                    f"user, or has no section [{self._profile}]; check route53-credentials-file"
                ) from error
            raise ProviderRefusal(
                f"cannot get AWS credentials ({error}); check route53-profile, AWS_PROFILE and the "
                "AWS configuration files of the user that runs dnslb"
            ) from error
        except Exception as error:  # noqa: BLE001 - the cause is hidden, as it may hold secrets
            # Credential sources also raise OSError, RuntimeError and errors of JSON parsing.
            raise ProviderTemporary(
                f"cannot get AWS credentials for Route 53: {_describe_credential_error(error)}"
            ) from None
        if frozen_keys is None:
            raise NoCredentials(
                "no AWS credentials were found, so Route 53 was not contacted; set "
                "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, set route53-profile or "
                "route53-credentials-file, or give this machine or pod an IAM role"
            )
        self._credentials = credentials = _IssuedCredentials(source, frozen_keys)
        return credentials

    def _create_session(self) -> Any:
        configure_urllib3()  # botocore may request credentials over HTTPS.
        session = Session(profile=self._profile)
        if self._file is not None:
            session.set_config_variable("credentials_file", str(self._file))
            session.set_config_variable("config_file", os.devnull)
        return session
