"""A shop whose checkouts fail now and then; see tests/rollouts/outcome_soak_test.py."""
import os
import random
import time

import confman

chance = random.Random(os.environ["SEED"])
with confman.Client() as client:
    flags = client.flags()
    config = client.config(dict, on_change=lambda c: print("risk", c["risk"], flush=True))
    while True:
        for _ in range(100):
            user = {"targetingKey": f"user-{chance.randrange(1_000_000)}"}
            risk = config.value["risk"] * (3 if flags.enabled("harmful", user) else 1)
            flags.enabled("harmless", user)
            flags.track("checkout-failed", user, 1 if chance.random() < 0.02 * risk else 0)
        time.sleep(0.05)
