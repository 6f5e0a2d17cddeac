"""Turns the configs below a prefix into the application's type."""
import base64
import contextvars
import dataclasses
import functools
import inspect
import marshal
import os
import sys
import traceback
from collections.abc import Callable, Iterable, Mapping
from typing import Any, TypeVar, cast, get_origin

from ._errors import ConfigError, ConfmanError

T = TypeVar("T")
Item = dict[str, Any]       # a config as the server sends it
Document = dict[str, Any]
Schema = type[T] | Callable[[Document], T]

_NO_CONFIG = object()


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
    return base64.b64decode(item["value"]) if is_bytes else item["value"]


def _copier(value: dict[str, Any] | list[Any]) -> Callable[[], Any]:
    """Returns a function that makes deep copies, many times faster than copy.deepcopy."""
    if any(type(v) in (dict, list) for v in (value.values() if isinstance(value, dict) else value)):
        return functools.partial(marshal.loads, marshal.dumps(value))
    return value.copy


class _Folder:
    __slots__ = "path", "values", "copiers", "folders", "is_sorted"

    def __init__(self, path: str) -> None:
        self.path = path
        self.values: Document = {}      # has all names; one that is only a folder has _NO_CONFIG
        self.copiers: dict[str, Callable[[], Any]] = {}     # of the objects and lists
        self.folders: dict[str, _Folder] = {}
        self.is_sorted = True


class Tree:
    """The configs below a prefix, nested at each slash. A longer key overrides a field of a JSON
    object."""

    def __init__(self, prefix: str, items: Iterable[Item] = ()) -> None:
        self.prefix, self._root = prefix, _Folder(prefix)
        self.items: dict[str, Item] = {}
        self.unresolved: set[str] = set()
        self.update(items)

    def update(self, items: Iterable[Item]) -> None:
        for item in items:
            key = item["key"]
            names = key[len(self.prefix):].split("/")
            self.unresolved.discard(key)
            if not item.get("deleted"):
                self.items[key] = item
                if "unresolved" in item:
                    self.unresolved.add(key)
                self._put(names, None if "unresolved" in item else item_value(key, item))
            elif self.items.pop(key, None):
                self._remove(names)

    def _put(self, names: list[str], value: Any) -> None:
        folder, name = self._root, names.pop()
        for depth, step in enumerate(names, 1):
            if step not in folder.folders:
                folder.folders[step] = _Folder(self.prefix + "/".join(names[:depth]))
                folder.is_sorted = False
                folder.values.setdefault(step, _NO_CONFIG)
            folder = folder.folders[step]
        if name not in folder.values:
            folder.is_sorted = False
        folder.values[name] = value
        if type(value) in (dict, list):
            folder.copiers[name] = _copier(value)
        else:
            folder.copiers.pop(name, None)

    def _remove(self, names: list[str]) -> None:
        path = [self._root]
        for step in names[:-1]:
            path.append(path[-1].folders[step])
        path[-1].values[names[-1]] = _NO_CONFIG
        path[-1].copiers.pop(names[-1], None)
        for folder, name in zip(reversed(path), reversed(names)):
            if name in folder.folders and not folder.folders[name].values:
                del folder.folders[name]
            if name not in folder.folders and folder.values[name] is _NO_CONFIG:
                del folder.values[name]

    def document(self) -> Document:
        """It shares nothing that can be changed with the tree or with another document, because
        the application may keep or change it."""
        if self.unresolved:
            item_value(key := min(self.unresolved), self.items[key])
        waiting = [(self._root, document := Document())]
        for folder, target in waiting:
            if not folder.is_sorted:
                folder.values = {name: folder.values[name] for name in sorted(folder.values)}
                folder.is_sorted = True
            fields = target.copy() if target and folder.folders else {}
            target.update(folder.values)
            for name, copy in folder.copiers.items():
                target[name] = copy()
            for name, inner in folder.folders.items():
                if target[name] is _NO_CONFIG:
                    target[name] = field if type(field := fields.get(name)) is dict else {}
                elif type(target[name]) is not dict:
                    key = min(key for key in self.items if key.startswith(inner.path + "/"))
                    raise ConfigError(f"config {inner.path} is not a JSON object, so {key} cannot "
                                      "be nested in it; delete or rename one of them")
                waiting.append((inner, target[name]))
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
