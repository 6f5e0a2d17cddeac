"""The demo's simulated shoppers: 1% of their checkouts fail, but 40% with the flag shop.one-click.

    demo_shoppers.py PORT

It uses plain HTTP, to need no package. With an SDK, flags.track replaces the reporting.
"""
import http.client
import itertools
import json
import random
import sys
import time
import uuid
from typing import Any

SHOPPERS = 200  # for each report
server = http.client.HTTPConnection("127.0.0.1", int(sys.argv[1]))


def post(path: str, body: dict[str, Any]) -> Any:
    server.request("POST", "/v1/%s?environment=prod" % path, json.dumps(body),
                   {"content-type": "application/json", "x-confman-project": "shop",
                    "x-confman-client": "shoppers"})
    answer = json.load(response := server.getresponse())
    if response.status != 200:
        raise OSError("%s: %s" % (path, answer))
    return answer


def check_out() -> dict[str, Any]:
    context = {"targetingKey": "shopper-%d" % random.randrange(1000000)}
    one_click = post("flags/shop.one-click:evaluate", {"context": context})["value"]
    failed = random.random() < (0.4 if one_click else 0.01)
    return {"metric": "checkout-failed", "context": context, "value": int(failed)}


process = uuid.uuid4().hex
for sequence in itertools.count(1):
    try:
        # The shoppers come only while a rollout watches, so that the demo is otherwise idle.
        if post("outcomes", {})["watches"]:
            post("outcomes", {"process": process, "sequence": sequence,
                              "events": [check_out() for _ in range(SHOPPERS)]})
    except (OSError, http.client.HTTPException) as error:
        print(error, file=sys.stderr)
        server.close()
    time.sleep(0.2)
