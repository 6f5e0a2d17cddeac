"""Typed, live configs, feature flags and service discovery from confman.

`confman.settings` has the source for pydantic-settings, `confman.flags` sets up OpenFeature, and
`confman.testing` has a server in memory for unit tests.
"""
from ._changes import Delete, Entry, Put
from ._client import AsyncClient, Client
from ._config import Config
from ._errors import (AuthError, CacheError, ConfigError, ConflictError, ConfmanError,
                      LockBusyError, OutcomeUnknownError, RestartNeeded, UnavailableError)
from ._evaluation import Evaluation
from ._flags import AsyncFlags, Flags
from ._locks import AsyncLock, Leader, Lock, Observer
from ._services import Instance, Registration, Service

__all__ = ["AsyncClient", "AsyncFlags", "AsyncLock", "AuthError", "CacheError", "Client", "Config",
           "ConfigError", "ConflictError", "ConfmanError", "Delete", "Entry", "Evaluation", "Flags",
           "Instance", "Leader", "Lock", "LockBusyError", "Observer", "OutcomeUnknownError", "Put",
           "Registration", "RestartNeeded", "Service", "UnavailableError"]
