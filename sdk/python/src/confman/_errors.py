"""The exceptions of this package. No message contains a secret or a token."""


class ConfmanError(Exception):
    """The base class. Raised as it is when a server rejects a request."""


class UnavailableError(ConfmanError):
    """No server answered, or a service has no instance to call."""


class OutcomeUnknownError(UnavailableError):
    """A write may have been applied. Read the config before you repeat the write."""


class AuthError(ConfmanError):
    """A server refused the credentials, or they lack a permission."""


class ConfigError(ConfmanError):
    """The configs are missing, invalid or unresolved, or a listener refused them."""


class ConflictError(ConfmanError):
    """A write has changed nothing, because a config does not have the expected version."""


class RestartNeeded(ConfmanError):
    """Raise it in `on_change` if only a restart can apply the new value. The old value stays, and
    a rollout waits instead of rolling back. `on_error` gets one that names the changed configs.

    The cache file stays as it is. The state also ends if the configs return to accepted values."""


class CacheError(ConfmanError):
    """The cache file cannot be read or written."""


class LockBusyError(ConfmanError):
    """Somebody else has held the lock until the timeout."""
