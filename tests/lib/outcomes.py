"""A plain HTTP client of POST /v1/outcomes, and rollouts that watch a metric."""
import itertools
import uuid
from typing import Any

from lib.http_client import RestClient

METRIC = dict(name="failed", kind="rate", margin=0.005)


def cells(count: int, failed: int = 0) -> list[list[int]]:
    """Returns so many outcomes for each of the 64 buckets."""
    return [[bucket, count, failed, failed] for bucket in range(64)]


def start_flag_rollout(rest: RestClient, flag: str, environment: str, *waves: dict,
                       bucketing: Any = "flagd2", **plan: Any) -> str:
    """Returns the path of a rollout from 0 to 100% that stays in its first wave."""
    rest.put(f"flags/{flag}?environment={environment}", dict(percentage=0, bucketing=bucketing))
    change = dict(kind="flag", key=flag, value=dict(percentage=100, bucketing=bucketing))
    body = dict(changes=[change], gates=[dict(metric="failed")], bake_s=3600,
                waves=waves or [dict(percent=10)])
    return "rollouts/%d" % rest.post("rollouts?environment=" + environment, body | plan)["id"]


def counted(rest: RestClient, rollout: str, *groups: str) -> tuple[int, ...]:
    """Returns the stored number of outcomes of each group, by default new and control."""
    figures = rest.get(rollout)["outcomes"][0]
    return tuple(figures.get(name, {}).get("count", 0) for name in groups or ("new", "control"))


class Reporter:
    """One process."""

    def __init__(self, rest: RestClient, query: str = "") -> None:
        self.rest, self.path = rest, "outcomes" + query
        self.process, self.sequence = uuid.uuid4().hex, itertools.count(1)

    def watches(self) -> list[dict]:
        return self.rest.post(self.path, {})["watches"]

    def report(self, watch: dict, **groups: list) -> dict:
        """Returns the body of the next report. The group `host` stands for none."""
        counts = [dict(watch=watch["watch"], metric="failed", cells=some)
                  | ({} if group == "host" else dict(group=group))
                  for group, some in groups.items()]
        return dict(process=self.process, sequence=next(self.sequence), counts=counts)

    def send(self, watch: dict, **groups: list) -> int:
        """Returns how many outcomes were accepted."""
        return self.rest.post(self.path, self.report(watch, **groups))["accepted"]
