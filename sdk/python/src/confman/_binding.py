"""Turns the configs below a prefix into the application's type."""
import base64
import contextvars
import copy
import dataclasses
import inspect
import os
import sys
import traceback
from collections.abc import Callable, Mapping
from typing import Any, TypeVar, cast, get_origin

from ._errors import ConfigError, ConfmanError

T = TypeVar("T")
Item = dict[str, Any]       # a config as the server sends it
Document = dict[str, Any]
Schema = type[T] | Callable[[Document], T]


@dataclasses.dataclass(repr=False)
class Offer:
    """Passes a document to the ConfmanSource of a settings class while that is constructed."""
    cls: object
    prefix: str
    document: Document
    taken: bool = False


current_offer: contextvars.ContextVar[Offer | None] = contextvars.ContextVar("offer", default=None)


def normalize_prefix(prefix: str) -> str:
    return prefix if not prefix or prefix.endswith("/") else prefix + "/"


def resolve_prefix(prefix: str, project: str) -> str:
    """Without a prefix, an application has the configs of its project."""
    return prefix or normalize_prefix(project)


def item_value(key: str, item: Item) -> Any:
    if "unresolved" in item:
        raise ConfigError(f"config {key} cannot be resolved: {item['unresolved']}")
    is_bytes = item.get("type") == "bytes"
    return base64.b64decode(item["value"]) if is_bytes else copy.deepcopy(item["value"])


def nest(prefix: str, items: Mapping[str, Item]) -> Document:
    """Nests the keys at each slash. A longer key overrides a field of a JSON object."""
    document: Document = {}
    for key, item in sorted(items.items()):     # A key sorts before the keys below it.
        value = item_value(key, item)
        *folders, name = key[len(prefix):].split("/")
        parent = document
        for depth, folder in enumerate(folders, 1):
            path = prefix + "/".join(folders[:depth])
            if not isinstance(parent.setdefault(folder, {}), dict):
                if path in items:
                    raise ConfigError(f"config {path} is not a JSON object, so {key} cannot be "
                                      "nested in it; delete or rename one of them")
                parent[folder] = {}
            parent = parent[folder]
        parent[name] = value
    return document


def construct_settings(cls: Callable[..., T], prefix: str, document: Document,
                       values: Mapping[str, Any]) -> T:
    offer = Offer(cls, prefix, document)
    token = current_offer.set(offer)
    try:
        settings = cls(**values)
        if offer.taken:
            return settings
    except ValueError:
        if offer.taken:
            raise
    finally:
        current_offer.reset(token)
    raise ConfigError("the settings class does not read a ConfmanSource; "
                      "return one from its settings_customise_sources")


def make_binder(prefix: str, schema: Schema[T]) -> Callable[[Document], T]:
    if inspect.iscoroutinefunction(schema):
        raise TypeError("the schema cannot be a coroutine function; use a plain function")
    if schema is dict or not (isinstance(schema, type) or get_origin(schema)):
        return cast(Callable[[Document], T], schema)
    if hasattr(schema, "settings_customise_sources"):
        return lambda document: construct_settings(schema, prefix, document, {})
    try:
        from pydantic import TypeAdapter
    except ImportError:
        raise ConfmanError("binding configs to a class needs pydantic: install "
                           "confman-sdk[pydantic], or pass a function instead") from None
    adapter: TypeAdapter[T] = TypeAdapter(cast(Any, schema))
    return adapter.validate_python


def describe(error: BaseException, prefix: str, items: Mapping[str, Item],
             has_other_secrets: bool = False) -> str:
    """Says why the application refused the configs. Leaves out any text that may quote a secret,
    which may also be one that it got earlier, or from another prefix."""
    secrets = {key[len(prefix):].split("/")[0].lower()
               for key, item in items.items() if item.get("secret")}
    has_secrets = has_other_secrets or bool(secrets)
    pydantic = sys.modules.get("pydantic")
    if pydantic and isinstance(error, pydantic.ValidationError):
        return "; ".join(_describe_field(field, prefix, secrets, has_secrets)
                         for field in error.errors())
    if isinstance(error, ConfigError):
        return str(error)
    if not has_secrets:
        return f"{type(error).__name__}: {error}"
    frame = traceback.extract_tb(error.__traceback__)[-1]
    return (f"{type(error).__name__} at {os.path.basename(frame.filename)}:{frame.lineno} "
            "(its message is left out, because it may quote a secret)")


def _describe_field(field: Mapping[str, Any], prefix: str, secrets: set[str],
                    has_secrets: bool) -> str:
    path = [str(part) for part in field["loc"]]
    # The application's own validators can see every field. Only pydantic's errors have a URL.
    is_custom = "url" not in field or field["type"] in ("value_error", "assertion_error")
    may_quote = has_secrets and (is_custom or not path or path[0].lower() in secrets)
    return f"{prefix}{'/'.join(path)}: {field['type'] if may_quote else field['msg']}"
