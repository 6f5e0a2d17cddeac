"""The only reasons for which the model may doubt a step or skip it.

An excuse quotes the manual, or names a row of tests/known_faults/model.txt. excuses_test.py checks
that each quote exists, and that faults/CASE shows each fault against the server.
"""
import enum
from typing import NamedTuple


class Manual(NamedTuple):
    page: str       # below docs/
    quote: str


class Fault(NamedTuple):
    case: str


@enum.unique
class Excuse(enum.Enum):
    # An operation may need less than a permission to write, if it writes nothing.
    EQUAL_VALUE = Manual("configs/history.md", "equal values are skipped")
    UNREADABLE_ANCESTOR = Manual("operate/login.md",
                                 "Grant `read` in the environment's ancestors too.")
    # What an application loads is judged apart. These concern references that none follows today.
    NAMED_ENVIRONMENT = Manual("configs/schemas.md",
                               "a reference that the application's key cannot read, such as "
                               "`${dev:shop/host}` in `prod`")
    OTHER_SECRET = Manual("configs/schemas.md",
                          "a reference that gives one environment the secret of another")
    SHARED_REFERENCE = Manual("start/projects.md",
                              "A shared config may refer only to what the reader can read too.")
    # It may be asked of a draft's publisher too. Outside projects, root gives it to applications.
    TARGET_PERMISSION = Manual("operate/login.md", "A reference needs permission on its target.")
    # A write can touch a value that violates its schema, and leave the value as it is.
    OLD_VIOLATION = Manual("configs/schemas.md", "A new schema does not change existing values, "
                           "even those that violate it.")
    # A write can replace a part of a guarded value, and leave the value as it is.
    GUARD_REACH = Manual("configs/reviews.md", "a guard on `prod` also covers the values that "
                         "`prod` inherits or refers to, a change of its parent")
    # The deletion finds nothing to delete.
    RAW_WRITE = Manual("reference/rest.md", "Refuse raw writes, such as puts through etcd's API.")
    GUARDED_SCHEMA = Manual("configs/schemas.md", "unless a guard requires approvals or rollouts")
    # A user may approve only some of the values that a draft reaches.
    PARTIAL_REVIEWER = Manual("configs/reviews.md", "Each guard counts its own approvals")
    CHANGED_EFFECT = Manual("configs/reviews.md", "nobody has edited it or changed its effect, for "
                            "example through a config that it newly refers to")
    # The model refuses an edit that loses a percentage, a user or the public mark.
    LATER_EDIT = Manual("configs/reviews.md", "a later edit must include the earlier one")
    SCHEDULE_ORDER = Manual("configs/reviews.md", "Drafts of the same key are published in the "
                            "order of their times, and wait for each other's rollouts")
    # The write names the key, but would leave its stored value.
    ROLLED_OUT_KEY = Manual("configs/rollouts.md",
                            "While a key is being rolled out, other writes of it are refused.")
    # The clients of a rollout read the written value together with the rollout's own.
    ROLLED_OUT_NEIGHBOR = Manual("configs/schemas.md", "A write is also refused if it would break "
                                 "a config that inherits the value or refers to it.")
    # The request is refused, or the rollout holds. Either way, the model expects no write.
    HELD_ROLLOUT = Manual("reference/rest.md", "It cannot bypass a missing approval or a guard.")
    REPEATED_CHANGE = Manual("configs/directory.md",
                             "Repeating a change that was rolled back needs `--force`.")
    DIRECTORY_IN_ROLLOUT = Manual("configs/directory.md", "so run `confman rollout abort` first")
    OTHER_DIRECTORY = Manual("configs/directory.md", "Give each directory its own `name` in "
                             "`confman.yaml`, under which the server remembers what you have "
                             "applied.")
    # A policy denies the user one of those secrets.
    DENIED_SECRET = Manual("secrets/certificates.md", "Whoever may reveal the project's secrets in "
                           "that environment can get and revoke its certificates.")

    FORCED_UNDO = Fault("forced-undo-breaks-references")
    SCHEDULED_ENABLE = Fault("scheduled-enable-undoes-rules")
    UNCHECKED_SCHEDULE = Fault("later-schedule-skips-references")
    PROMOTED_TYPE = Fault("promote-changes-type")
    UNREADABLE_TYPE = Fault("unreadable-type-is-not-kept")
    EMERGENCY_REFERENCE = Fault("emergency-serves-new-value")
    ENABLE_COPIES = Fault("enable-leaves-a-copy")
    RAW_ENVIRONMENT = Fault("raw-put-creates-environment")
    RAW_NAME = Fault("raw-put-skips-names")
    RAW_BYTES = Fault("raw-put-has-no-type")
    BLIND_REFERENCE = Fault("blind-reference-to-missing-secret")
    NESTED_NAME = Fault("nested-name-is-accepted")
    RETURNING_TWIN = Fault("returning-name-is-same-variable")
