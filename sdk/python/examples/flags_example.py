import confman.flags
from openfeature.evaluation_context import EvaluationContext

with confman.Client() as client:
    flags = confman.flags.setup(client)
    on = flags.get_boolean_value("new-checkout", False, EvaluationContext("user-7"))
    print("new-checkout", "true" if on else "false")
