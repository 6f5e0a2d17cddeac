"""Makes a client's flags an OpenFeature provider. Needs the extra `flags`."""
import contextlib
import math
from typing import Any

from openfeature import api
from openfeature.client import OpenFeatureClient
from openfeature.evaluation_context import EvaluationContext
from openfeature.event import ProviderEvent, ProviderEventDetails
from openfeature.exception import ErrorCode, ProviderNotReadyError
from openfeature.flag_evaluation import FlagResolutionDetails, Reason
from openfeature.provider import AbstractProvider, Metadata
from openfeature.track import TrackingEventDetails

from ._client import AsyncClient, Client
from ._evaluation import Context, Evaluation
from ._flags import BaseFlags

__all__ = ["setup"]

_EVENTS = {"ready": ProviderEvent.PROVIDER_READY, "stale": ProviderEvent.PROVIDER_STALE,
           "error": ProviderEvent.PROVIDER_ERROR}


def setup(client: Client | AsyncClient, domain: str | None = None) -> OpenFeatureClient:
    """Makes `client.flags()` the OpenFeature provider, of one domain or the default one. Like that
    method, it waits for the flags until the timeout, and does not fail. The provider's status is
    ERROR until there are flags, and STALE while no server keeps them current."""
    flags = client._flags(None, None)
    flags._subscription._start()
    provider = _Provider(flags)
    with contextlib.suppress(ProviderNotReadyError):
        api.set_provider_and_wait(provider, domain)
    provider.follow()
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
        self._announced = "ready"       # the state that OpenFeature knows

    def get_metadata(self) -> Metadata:
        return Metadata(name="confman")

    def initialize(self, evaluation_context: EvaluationContext) -> None:
        state, cause = self._flags._subscription.status
        if state == "error":
            self._announced = state
            raise ProviderNotReadyError(cause)

    def track(self, tracking_event_name: str, evaluation_context: EvaluationContext | None = None,
              tracking_event_details: TrackingEventDetails | None = None) -> None:
        value = tracking_event_details.value if tracking_event_details else None
        self._flags.track(tracking_event_name, _plain(evaluation_context),
                          math.nan if value is None else value)

    def follow(self) -> None:
        """Starts the events. OpenFeature sets the status after `initialize`, so it would overwrite
        an event from there."""
        subscription = self._flags._subscription
        with subscription._lock:
            subscription.providers.append(self._on_change)
            subscription.status_listeners.append(self._on_status)
            self._on_status()

    def shutdown(self) -> None:
        """The flags belong to the client, and stay open."""
        with contextlib.suppress(ValueError):
            self._flags._subscription.providers.remove(self._on_change)
            self._flags._subscription.status_listeners.remove(self._on_status)

    def _on_status(self) -> None:
        state, cause = self._flags._subscription.status
        if state != self._announced:
            self._announced = state
            code = ErrorCode.PROVIDER_NOT_READY if state == "error" else None
            self.emit(_EVENTS[state], ProviderEventDetails(message=cause or None, error_code=code))

    def _on_change(self, names: tuple[str, ...]) -> None:
        own = self._flags._subscription._session.project + "."
        short = [name.removeprefix(own) for name in names if name.startswith(own)]
        self.emit_provider_configuration_changed(
            ProviderEventDetails(flags_changed=[*names, *short]))
