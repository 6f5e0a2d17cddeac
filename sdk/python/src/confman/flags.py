"""Makes a client's flags an OpenFeature provider. Needs the extra `flags`."""
from typing import Any

from openfeature import api
from openfeature.client import OpenFeatureClient
from openfeature.evaluation_context import EvaluationContext
from openfeature.event import ProviderEventDetails
from openfeature.exception import ErrorCode
from openfeature.flag_evaluation import FlagResolutionDetails, Reason
from openfeature.provider import AbstractProvider, Metadata

from ._client import AsyncClient, Client
from ._evaluation import Context, Evaluation
from ._flags import BaseFlags

__all__ = ["setup"]


def setup(client: Client | AsyncClient, domain: str | None = None) -> OpenFeatureClient:
    """Makes `client.flags()` the OpenFeature provider, of one domain or the default one. Like that
    method, it waits for the flags until the timeout, and does not fail."""
    flags = client._flags(None, None)
    flags._subscription._start()
    api.set_provider_and_wait(_Provider(flags), domain)
    return api.get_client(domain)


def _plain(context: EvaluationContext | None) -> Context:
    if not context:
        return {}
    return {**({"targetingKey": context.targeting_key} if context.targeting_key else {}),
            **context.attributes}


def _details(result: Evaluation, default: Any) -> FlagResolutionDetails[Any]:
    code = result.error_code
    return FlagResolutionDetails(
        default if result.value is None else result.value,
        ErrorCode.__members__.get(code, ErrorCode.GENERAL) if code else None, result.error_message,
        Reason.__members__.get(result.reason, result.reason), result.variant, dict(result.metadata))


def _resolvers(*kinds: type) -> tuple[Any, Any]:
    """The provider's two methods for one type of value."""
    def resolve(self: "_Provider", flag_key: str, default_value: Any,
                evaluation_context: EvaluationContext | None = None) -> FlagResolutionDetails[Any]:
        result = self._flags._evaluate(flag_key, _plain(evaluation_context), kinds)
        return _details(result, default_value)

    async def resolve_async(
            self: "_Provider", flag_key: str, default_value: Any,
            evaluation_context: EvaluationContext | None = None) -> FlagResolutionDetails[Any]:
        result = await self._flags._evaluate_async(flag_key, _plain(evaluation_context), kinds)
        return _details(result, default_value)
    return resolve, resolve_async


class _Provider(AbstractProvider):
    resolve_boolean_details, resolve_boolean_details_async = _resolvers(bool)
    resolve_string_details, resolve_string_details_async = _resolvers(str)
    resolve_integer_details, resolve_integer_details_async = _resolvers(int)
    resolve_float_details, resolve_float_details_async = _resolvers(float)
    resolve_object_details, resolve_object_details_async = _resolvers(dict, list)

    def __init__(self, flags: BaseFlags) -> None:
        super().__init__()
        self._flags = flags
        flags._subscription.providers.append(self._on_change)

    def get_metadata(self) -> Metadata:
        return Metadata(name="confman")

    def shutdown(self) -> None:
        """The flags belong to the client, and stay open."""
        if self._on_change in self._flags._subscription.providers:
            self._flags._subscription.providers.remove(self._on_change)

    def _on_change(self, names: tuple[str, ...]) -> None:
        self.emit_provider_configuration_changed(ProviderEventDetails(flags_changed=list(names)))
