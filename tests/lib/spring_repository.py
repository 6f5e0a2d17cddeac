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


def write_repository(folder, files, **how):
    os.makedirs(folder, exist_ok=True)
    for name, text in files.items():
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
