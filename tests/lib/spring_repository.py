"""A Spring Cloud Config repository to import."""
import os

from lib.sink_targets import SECONDS, ask
from lib.web import curl

REPOSITORY = {
    "application.yml": "log.level: INFO\nonly: shared\n",
    "application-prod.yml": "log:\n  level: WARN\n",
    "order-service.yml": (
        "log: {level: DEBUG}\nhosts: [a, {b: 2}]\nurl: http://${host:here}/\nnone:\nport: 1\n"
        "cors:\n  '[/**]': all\n"
        "---\nspring.config.activate.on-profile: dev | test\nhosts: [c, {b: 3}]\n"),
    "order-service.properties": "port=2\n",
    "order-service-prod.properties": (
        "! comment\\\n  a\\ b\\:c : gr\\u00fc\\ud83d\\ude00n \\\n   und\\t\nbare\ncors[/api] x\n"),
}

# What Spring reads differently from YAML 1.2 and from java.util.Properties.
YAML_FILE = """\
base: &base {host: h, port: 1}
t:
  numbers: [010, -010, 08, 1_000, 12:30, 0x1F, 0b11, 0o17, +5, -0, 123456789012345678901234567890]
  reals: [1e3, 1.10, .5, 1., -1_0.5, 1:30.5, 1.0e+10, 0.0001, 0.001, 100.0, .inf, .nan, 1.2.3]
  words: [yes, No, ON, off, y, ~, null, 2024-01-02, '010', !!str 010, "caf\\xe9"]
  keys: {1: a, 010: b, on: c, 1.5: d, '2': e, '[a.b]': f, a/b: g}
  inner: [{meta: {'[a.b]': x}}, [1, 2], []]
  none:
  nothing: []
  empty: {}
  alias: *base
  merged: {port: 2, <<: *base}
  text: |
    one
    two
---
---
t.second: 2
"""
PROPERTIES_FILE = """\
t.latin=gr\xfc\xdf
t.utf8=\xc3\xbc
t.escapes = \\u00e9\\t\\\\ \\
    continued\x20
t.array[]=a, b ,c
t.blank\\ name:x
t.bare
t.continued=a\\
#---
#---
# A comment beside the separator cancels it.
t.array[]=z
!---
spring.config.activate.on-profile[0]=prod
t.conditional=yes
"""


def write_repository(folder, files, **how):
    os.makedirs(folder, exist_ok=True)
    for name, text in files.items():
        os.makedirs(os.path.join(folder, os.path.dirname(name)), exist_ok=True)
        with open(os.path.join(folder, name), "w", **how) as f:
            f.write(text)
    return folder


def properties(url):
    """What a Spring program sees: the first source wins."""
    sources = curl(url, seconds=SECONDS).json["propertySources"]
    return {k: v for source in reversed(sources) for k, v in source["source"].items()}


def configs(node, environment="default"):
    page = ask(node, "/v1/config?limit=1000&resolve=true&environment=" + environment)
    return {item["key"]: item["value"] for item in page["items"]}
