"""Shows the OpenFeature provider's status; see tests/sdk/scenarios/providers.py."""
import functools
import json
import sys

from openfeature import api
from openfeature.evaluation_context import EvaluationContext
from openfeature.event import EventDetails, ProviderEvent
from openfeature.track import TrackingEventDetails

import confman
import confman.flags


def say(event: str, **fields: object) -> None:
    sys.stdout.write(json.dumps({"event": event, **fields}) + "\n")
    sys.stdout.flush()


def on_event(kind: str, details: EventDetails) -> None:
    if details.provider_name == "confman":
        say("provider", type=kind, message=details.message)


for name in "READY", "STALE", "ERROR":
    api.add_handler(ProviderEvent["PROVIDER_" + name], functools.partial(on_event, name))
with confman.Client() as client:
    flags = confman.flags.setup(client)
    for line in sys.stdin:
        if line.startswith("track "):
            _, metric, value, text = line.split(maxsplit=3)
            fields = json.loads(text)
            flags.track(metric, EvaluationContext(fields.pop("targetingKey", None), fields),
                        TrackingEventDetails(None if value == "-" else float(value)))
            continue
        result = flags.get_boolean_details("new-checkout", False, EvaluationContext("user-7"))
        say("evaluated", status=flags.get_provider_status().name, value=result.value,
            error=result.error_code and result.error_code.name)
