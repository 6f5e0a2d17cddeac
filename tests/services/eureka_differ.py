"""Asks two servers the same as Eureka's clients do, and prints where their answers differ:

    eureka_differ.py http://127.0.0.1:8761/eureka http://127.0.0.1:2379/eureka

The first is Netflix's server. Exit 1 on a difference that KNOWN does not list.
"""
import json
import re
import sys
import xml.etree.ElementTree as tree

from lib.eureka import info
from lib.web import curl

SHOP, XML = "h1:shop:8080", "application/xml"
PLACE = "apps/SHOP/" + SHOP
INSTANCE = dict(instance=info("shop", "h1"))
BARE = dict(hostName="a", ipAddr="1.2.3.4", app="bare", dataCenterInfo=info("a", "a")[
    "dataCenterInfo"])
AS_XML = ('<instance><instanceId>i&amp;1</instanceId><hostName>xm</hostName><app>XM</app>'
          '<ipAddr>10.0.0.9</ipAddr><vipAddress>xm</vipAddress><status>STARTING</status>'
          '<port enabled="true">81</port>'
          '<dataCenterInfo class="com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo">'
          '<name>MyOwn</name></dataCenterInfo><metadata><a>b</a></metadata></instance>')
LOOKS = ("apps", "apps/delta", "apps/shop", PLACE, "instances/" + SHOP, "vips/shop", "svips/shop",
         "vips/none", "apps/none", "apps/SHOP/none", "v2/apps")
# (method, path, body); a path alone is read in every form.
STEPS = [
    "apps",
    ("POST", "apps/SHOP", INSTANCE), *LOOKS,
    *(("PUT", PLACE + "?status=UP&lastDirtyTimestamp=170000000000%d" % n, None) for n in (1, 2, 0)),
    ("PUT", "apps/SHOP/none", None), ("PUT", PLACE + "?lastDirtyTimestamp=x", None),
    ("PUT", PLACE + "/status?value=OUT_OF_SERVICE", None), ("PUT", PLACE, None), *LOOKS,
    ("POST", "apps/SHOP", INSTANCE), PLACE,
    ("PUT", PLACE + "/status?value=bogus", None), ("PUT", PLACE + "/status", None),
    ("DELETE", PLACE + "/status?value=UP", None), PLACE,
    ("PUT", PLACE + "/metadata?color=blue&zone=b", None), PLACE,
    ("POST", "apps/SHOP", dict(instance=info("shop", "h1", status="DOWN"))), *LOOKS,
    ("PUT", PLACE, None), ("PUT", PLACE + "/status?value=UP", None), PLACE,
    ("DELETE", PLACE, None), ("DELETE", PLACE, None), "apps", "apps/shop",
    ("POST", "apps/bare", dict(instance=BARE)), "apps/BARE",
    ("POST", "apps/XM", AS_XML), "apps/XM", ("DELETE", "apps/XM/i%261", None),
    *(("POST", "apps/BARE", dict(instance={k: v for k, v in BARE.items() if k != name}))
      for name in BARE),
    ("POST", "apps/OTHER", dict(instance=BARE)), ("POST", "apps/BARE", {}),
    ("POST", "apps", None), ("DELETE", "apps/BARE/a", None),
]
FORMS = (("json", "full"), ("json", "compact"), ("xml", "full"), ("xml", "compact"))
TIMES = re.compile(r"Timestamp$")
# The differences in docs/migrate/eureka.md and src/api/eureka/answer.c: the step, and what differs.
KNOWN = (
    (r"lastDirtyTimestamp=x|status( |$)|value=bogus", r"status 500 / 400"),
    (r"apps/(BARE|XM)", r"instanceId: None / "),
    (r".", r"registeredApplicationsEmpty|versions__delta"),
    (r"xml", r"status: 'DOWN' / 'OUT_OF_SERVICE'"),
    (r"vips/shop .* compact", r"."),
    (r"apps/SHOP/h1:shop:8080", r"(status|overriddenStatus): 'UP' / |actionType"),
)


def plain(element):
    """XML as the JSON that says the same."""
    inner = {"@" + k: v for k, v in element.attrib.items()}
    for child in element:
        name = "overriddenStatus" if child.tag == "overriddenstatus" else child.tag
        if name in ("application", "instance") and element.tag in ("applications", "application"):
            inner.setdefault(name, []).append(plain(child))
        else:
            inner[name] = plain(child)
    text = (element.text or "").strip()
    if not inner:
        return text
    return dict(inner, **({"$": text} if text else {}))


def flat(value, path=""):
    """What is said, by its place; times only by whether there is one."""
    if isinstance(value, dict):
        for name, inner in value.items():
            yield from flat(inner, "%s.%s" % (path, name))
    elif isinstance(value, list):
        for i, inner in enumerate(value):
            yield from flat(inner, "%s[%d]" % (path, i))
    elif TIMES.search(path):
        yield path, "a time" if str(value) != "0" else "0"
    else:
        yield path, str(value)


def ask(base, method, path, body, form):
    kind, accept = form
    xml = isinstance(body, str)
    data = body.encode() if xml else json.dumps(body).encode() if body is not None else None
    answer = curl(base + "/" + path, "-X", method, "-H", "accept: application/" + kind,
                  "-H", "x-eureka-accept: " + accept,
                  "-H", "content-type: application/" + ("xml" if xml else "json"), body=data)
    if answer.status != 200 or not answer.body:
        return answer.status, {}
    told = answer.json if kind == "json" else None
    if told is None:
        root = tree.fromstring(answer.body)
        told = {root.tag: plain(root)}
    return answer.status, dict(flat(told))


def differences(theirs, ours):
    """(the step, what differs) of all steps."""
    for step in STEPS:
        looks = isinstance(step, str)
        for form in FORMS if looks else FORMS[:1]:
            method, path, body = ("GET", step, None) if looks else step
            name = "%s %s %s" % (method, path, " ".join(form) if looks else "")
            (was, left), (now, right) = (ask(b, method, path, body, form) for b in (theirs, ours))
            if was != now:
                yield name, "status %d / %d" % (was, now)
                continue
            for place in sorted({*left, *right}):
                if left.get(place) != right.get(place):
                    yield name, "%s: %r / %r" % (place, left.get(place), right.get(place))


def main(theirs, ours):
    """How many differences nobody has explained; they are printed."""
    new = [(name, what) for name, what in differences(theirs, ours)
           if not any(re.search(a, name) and re.search(b, what) for a, b in KNOWN)]
    for name, what in new:
        print("%s\n    %s" % (name, what))
    print("%d steps, %d differences that are not explained" % (len(STEPS), len(new)))
    return len(new)


if __name__ == "__main__":
    sys.exit(1 if main(*sys.argv[1:]) else 0)
