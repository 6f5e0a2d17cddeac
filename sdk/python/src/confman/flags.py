"""Sets up OpenFeature's OFREP provider. Needs the extra `flags`."""
import io
from typing import Any
from urllib.parse import quote

import requests
from openfeature import api
from openfeature.client import OpenFeatureClient
from openfeature.contrib.provider.ofrep import OFREPProvider
from requests.adapters import BaseAdapter

from ._client import AsyncClient, BaseClient, Client
from ._errors import AuthError, ConfmanError
from ._subscription import report
from ._transport import Response

__all__ = ["setup"]


def setup(client: Client | AsyncClient, domain: str | None = None) -> OpenFeatureClient:
    """Makes the client's cluster the OpenFeature provider, of one domain or the default one.

    Each evaluation is a blocking request. If no server answers, it returns the caller's default.
    So it does if access is denied, which goes to the logger "confman".
    """
    provider = _Provider(str(client._transport.endpoints[0]))
    provider.session.trust_env = False
    provider.session.adapters.clear()
    provider.session.mount("http", _Adapter(client))
    api.set_provider_and_wait(provider, domain)
    return api.get_client(domain)


class _Provider(OFREPProvider):
    """Escapes the flag's name, which OFREPProvider puts into the URL unchanged."""

    def _resolve(self, flag_type: Any, flag_key: str, *args: Any, **options: Any) -> Any:
        return super()._resolve(flag_type, quote(flag_key, safe=""), *args, **options)


class _Adapter(BaseAdapter):
    """Sends the provider's requests with the client's endpoints, TLS options and credentials."""

    def __init__(self, client: BaseClient) -> None:
        super().__init__()
        self._client = client
        self._denied: set[str] = set()      # the paths that were denied at their last request

    def send(self, request: requests.PreparedRequest, *args: Any,
             **options: Any) -> requests.Response:
        client = self._client
        named = {"X-Confman-Environment": client.environment} if client._names_environment() else {}
        try:
            answer = client._transport.post(request.path_url, request.body or {}, named)
        except ConfmanError as e:
            raise requests.ConnectionError(str(e)) from None
        self._report_denial(request.path_url, answer)
        response = requests.Response()
        response.status_code, response.raw = answer.status, io.BytesIO(answer.body)
        response.request, response.url = request, str(answer.endpoint) + request.path_url
        if answer.retry_after:
            response.headers["Retry-After"] = answer.retry_after
        return response

    def _report_denial(self, path: str, answer: Response) -> None:
        """OpenFeature returns the default silently, so a missing permission would go unnoticed."""
        if answer.status not in (401, 403):
            self._denied.discard(path)
        elif path not in self._denied:
            self._denied.add(path)
            report(None, AuthError(f"cannot evaluate flag {path.partition('/flags/')[2]} in "
                                   f"environment {self._client.environment}: {answer.error()}"))

    def close(self) -> None:
        """The connections belong to the client."""
