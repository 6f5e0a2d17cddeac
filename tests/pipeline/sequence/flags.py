"""Feature flags: written over REST and etcd, evaluated over REST, OFREP, flagd and MCP."""
import json

from .client import FOUND_OR_NOT, flagd, quote
from .configs import ENVIRONMENTS
from .run import Family, same, step, view

NAMES = ("new-ui", "é\"%?#&+\\<", "f" * 100)
CONTEXT = {"targetingKey": "ann"}
FLAGD_CONTEXT = flagd.Struct(fields={"targetingKey": flagd.Value(string_value="ann")})


class Flags(Family):
    def __init__(self, run):
        super().__init__(run)
        self.values = {}        # (environment, name): what the flag evaluates to in CONTEXT

    def subjects(self):
        return [(environment, name) for environment in ENVIRONMENTS for name in NAMES]

    def expected(self, environment):
        return self.run.families["Configs"].visible(environment, self.values)

    def write(self, environment, name, flag):
        """None deletes the flag."""
        key = f"confman/flag/{environment}/{name}".encode()
        how = self.pick(("rest", "txn", "etcd"))
        if how == "rest":
            self.client.rest("PUT" if flag else "DELETE", "/v1/flags/" + quote(name), flag,
                             environment=environment)
        elif how == "txn":
            self.client.rest("POST", "/v1/txn", {"changes": [dict(
                kind="flag", environment=environment, key=name,
                **({"value": flag} if flag else {"op": "delete"}))]})
        elif flag:
            self.client.etcd("Put", key=key, value=json.dumps(flag).encode())
        else:
            self.client.etcd("DeleteRange", key=key)

    @step(6)
    def put(self):
        place, value = self.pick(self.subjects()), self.run.fresh()
        flag = dict(state="ENABLED", variants={"a": value, "b": 0}, defaultVariant="a")
        if self.chance(0.5):
            flag.update(defaultVariant="b",
                        targeting={"if": [{"==": [{"var": "targetingKey"}, "ann"]}, "a"]})
        self.write(*place, flag)
        self.values[place] = value
        self.check(*place)

    @step(3)
    def delete(self):
        if self.values:
            place = self.pick(list(self.values))
            self.write(*place, None)
            del self.values[place]
            self.check(*place)

    @step(1)
    def subscribe(self):
        self.run.leave_open(self.client.send("rest", "GET", "/ofrep/v1/events",
                                             environment=self.pick(ENVIRONMENTS)))

    @view
    def by_rest_or_ofrep(self, environment, name):
        path = self.pick(("/v1/flags/%s:evaluate", "/ofrep/v1/evaluate/flags/%s")) % quote(name)
        answer = self.client.rest("POST", path, {"context": CONTEXT}, FOUND_OR_NOT,
                                  environment=environment)
        same(answer.json.get("value"), self.expected(environment).get(name))

    @view
    def by_ofrep_bulk(self, environment, _):
        flags = self.client.rest("POST", "/ofrep/v1/evaluate/flags", {"context": CONTEXT},
                                 headers={"X-Confman-Environment": environment}).json["flags"]
        same({flag["key"]: flag["value"] for flag in flags}, self.expected(environment))

    @view
    def by_flagd(self, environment, name):
        answer = self.client.grpc(
            "/flagd.evaluation.v1.Service/ResolveInt",
            flagd.ResolveIntRequest(flag_key=name, context=FLAGD_CONTEXT),
            flagd.ResolveIntResponse, "NOT_FOUND", [("flagd-selector", environment)])
        same(answer and answer.value, self.expected(environment).get(name))

    @view
    def by_flagd_sync(self, environment, _):
        answer = self.client.grpc("/flagd.sync.v1.FlagSyncService/FetchAllFlags",
                                  flagd.FetchAllFlagsRequest(selector=environment),
                                  flagd.FetchAllFlagsResponse)
        flags = json.loads(answer.flag_configuration)["flags"]
        same({name: flag["variants"]["a"] for name, flag in flags.items()},
             self.expected(environment))

    @view
    def by_mcp(self, environment, name):
        answer = self.client.mcp("explain_flag", environment=environment, name=name,
                                 context=CONTEXT)
        same(answer and answer["value"], self.expected(environment).get(name))
