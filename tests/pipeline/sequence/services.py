"""Changes of the service registry through REST, Consul's agent and catalog APIs, and Eureka."""
from .client import quote
from .registry import ADDRESSES, HEALTHY, LOCAL, SERVICES, TAGS, Instance, Registry, key_of
from .run import same, step

# These only label requests, in X-Forwarded-For (RFC 5737, RFC 3849).
AGENTS = (LOCAL, "192.0.2.1", "2001:db8:1:2:3:4:5:6")
NODES = ("n1", "n2", "é\"%?#&+<", "n" * 256)
IDS = ("a", "web:a", "é \"%?#&+</", "i" * 1000)
METADATA: tuple = ({}, {"version": "7"}, {"m" * 128: "é" * 256, "quote": "\"<&>\\"})
STATUSES = {"pass": "passing", "warn": "warning", "fail": "critical"}
TTL_S = 86400


def sent_from(agent):
    return {} if agent == LOCAL else {"X-Forwarded-For": agent}


class Services(Registry):
    share = 6

    def new_instance(self, agent):
        """Each has a port of its own, so that it can be recognized in any answer."""
        addresses = ADDRESSES + ("",) * (agent == LOCAL or agent in NODES)
        return Instance(self.pick(SERVICES), agent, self.pick(IDS), self.pick(addresses),
                        1024 + self.run.fresh() % 60000, [t for t in TAGS if self.chance(0.4)],
                        self.pick(METADATA))

    def any_instance(self):
        return self.pick([*self.instances.values()] or [None])

    def add(self, instance):
        old = self.instances.get((instance.agent, instance.id))
        self.instances[instance.agent, instance.id] = instance
        self.check(instance.service)
        if old:
            self.check(old.service)

    def agent(self, agent, method, path, body=None, **query):
        return self.client.consul(method, "agent/" + path, body, headers=sent_from(agent), **query)

    def eureka(self, method, instance, rest="", **query):
        path = f"/eureka/apps/{quote(instance.service)}/{quote(instance.eureka_name, '')}{rest}"
        return self.client.rest(method, path, **query)

    # ---- registering ----

    def post_registration(self, i):
        body = dict(service=i.service, id=i.id, host=i.address, port=i.port, tags=i.tags,
                    metadata=i.meta, ttl_s=self.pick((0, TTL_S)))
        if self.chance(0.7):
            answer = self.client.rest("POST", "/v1/register", body, headers=sent_from(i.agent))
            same(answer.json["instance_id"], i.rest_id)
        else:
            self.client.rest("POST", "/v1/txn", {"changes": [dict(body, kind="register")]},
                             headers=sent_from(i.agent))

    @step(4)
    def register_by_rest(self):
        instance = self.new_instance(self.pick(AGENTS))
        self.post_registration(instance)
        self.add(instance)

    @step(4)
    def register_by_agent(self):
        i = self.new_instance(self.pick(AGENTS))
        checks = [dict(TTL="24h", Status=self.pick(("passing", "passing", "warning", "critical")))
                  for _ in range(self.pick((0, 1, 1, 2)))]
        self.agent(i.agent, "PUT", "service/register", dict(
            Name=i.service, ID=i.id, Address=i.address, Port=i.port, Tags=i.tags, Meta=i.meta,
            Checks=checks), **{"replace-existing-checks": self.pick((None, "true"))})
        self.add(i)

    @step(4)
    def register_by_catalog(self):
        i = self.new_instance(self.pick(NODES))
        self.nodes[i.agent] = self.pick(ADDRESSES)
        body = dict(Node=i.agent, Address=self.nodes[i.agent], NodeMeta=self.pick(METADATA))
        if self.chance(0.8):
            body["Service"] = dict(Service=i.service, ID=i.id, Address=i.address, Port=i.port,
                                   Tags=i.tags, Meta=i.meta)
        if self.chance(0.4):
            body["Check"] = dict(Name=self.pick(("disk", "é \"")),
                                 Status=self.pick(("passing", *STATUSES.values())),
                                 ServiceID=self.pick(("", i.id)) if "Service" in body else "")
        self.client.consul("PUT", "catalog/register", body)
        if "Service" in body:
            self.add(i)
        else:
            self.look()

    @step(3)
    def register_by_eureka(self):
        i = self.new_instance(self.pick(AGENTS))
        i.eureka_id, i.address, i.tags = self.pick(("a", "é \"%&<")), self.pick(ADDRESSES), []
        i.id = f"{key_of(i.service)}:{i.eureka_id}"
        self.client.rest("POST", "/eureka/apps/" + quote(i.service), {"instance": dict(
            instanceId=i.eureka_id, hostName="host", app=i.service, vipAddress=i.service,
            ipAddr=i.address, port={"$": i.port, "@enabled": "true"}, metadata=i.meta,
            status=self.pick(("UP", "UP", "UP", "DOWN", "STARTING")),
            leaseInfo={"durationInSecs": TTL_S}, dataCenterInfo={"name": "MyOwn"})},
            headers=sent_from(i.agent))
        for moved in self.of(i.service):
            if moved.eureka_id == i.eureka_id:
                del self.instances[moved.agent, moved.id]
        self.add(i)

    # ---- deregistering ----

    @step(10)
    def deregister(self):
        i = self.any_instance()
        if not i:
            return
        ways = [
            lambda: self.client.rest("POST", "/v1/deregister", {"instance_id": i.rest_id}),
            lambda: self.client.consul("PUT", "catalog/deregister",
                                       dict(Node=self.node_of(i.agent), ServiceID=i.id)),
            lambda: self.eureka("DELETE", i)]
        if i.agent in AGENTS:
            ways.append(lambda: self.agent(i.agent, "PUT", "service/deregister/" + quote(i.id)))
        self.pick(ways)()
        del self.instances[i.agent, i.id]
        self.check(i.service)

    @step(3)
    def deregister_node(self):
        agent = self.pick([*self.nodes, self.pick(AGENTS)])
        self.client.consul("PUT", "catalog/deregister", {"Node": self.node_of(agent)})
        self.nodes.pop(agent, None)
        gone = [self.instances.pop(place) for place in list(self.instances) if place[0] == agent]
        self.check(self.pick(gone).service if gone else self.pick(SERVICES))

    # ---- changing ----

    @step(3)
    def maintenance(self):
        i, on = self.any_instance(), self.chance(0.5)
        if not i:
            return
        ways = [
            lambda: self.client.rest("PUT", "/v1/maintenance",
                                     dict(instance_id=i.rest_id, on=on, reason="é\"")),
            lambda: self.eureka("PUT", i, "/status", value="OUT_OF_SERVICE") if on
            else self.eureka("DELETE", i, "/status")]
        if i.agent in AGENTS:
            ways.append(lambda: self.agent(i.agent, "PUT", "service/maintenance/" + quote(i.id),
                                           enable=str(on).lower()))
        self.pick(ways)()
        same(self.health(i.service)[i.rest_id] == "maintenance", on)
        self.check(i.service)

    @step(2)
    def add_check(self):
        """A check ID is unique on its host, so this may take the check from another instance."""
        agent = self.pick(AGENTS)
        owner = self.pick(["", *(name for a, name in self.instances if a == agent)])
        self.agent(agent, "PUT", "check/register", dict(
            Name="extra", ID=self.pick(("extra", "é \"%", "c" * 1024)), ServiceID=owner, TTL="24h",
            Status="passing"))
        self.look()

    @step(5)
    def update_check(self):
        agent = self.pick(AGENTS)
        checks = self.agent(agent, "GET", "checks").json
        names = sorted(name for name, check in checks.items() if check["Type"] == "ttl")
        if not names:
            return
        name, verb = self.pick(names), self.pick(("pass", "pass", "warn", "fail", "deregister"))
        self.agent(agent, "PUT", f"check/{verb}/{quote(name)}",
                   note=None if verb == "deregister" else self.pick(("é\"", "n" * 5000)))
        after = self.agent(agent, "GET", "checks").json.get(name, {})
        same(after.get("Status"), STATUSES.get(verb))
        owner = checks[name]["ServiceID"]
        for i in [i for (a, n), i in self.instances.items() if a == agent and owner in ("", n)][:2]:
            assert verb != "fail" or self.health(i.service)[i.rest_id] not in HEALTHY
            self.check(i.service)

    @step(1)
    def change_metadata(self):
        i = self.any_instance()
        if i:
            i.meta = {**i.meta, "version": f"é&{self.run.fresh()}"}
            self.eureka("PUT", i, "/metadata", version=i.meta["version"])
            self.check(i.service)

    # ---- waiting ----

    @step(2)
    def blocking_query(self):
        """A query that waits through a change of users or roles gets the old or the new list."""
        i = self.new_instance(self.pick(AGENTS))
        path = "health/service/" + quote(i.service)
        index = self.client.consul("GET", path).headers["X-Consul-Index"]
        before = self.endpoints(self.of(i.service))
        query = self.client.send("consul", "GET", "/v1/" + path, index=index, wait="10m")
        if self.chance(0.3):
            self.run.leave_open(query)
            return
        self.run.families["Access"].take_step()
        self.post_registration(i)
        self.add(i)
        found = self.consul_endpoints(self.client.receive(query).json)
        if found != before:
            same(found, self.endpoints(self.of(i.service)))

    @step(1)
    def subscribe(self):
        self.run.leave_open(self.client.send("rest", "GET", "/v1/subscribe", topic="services",
                                             service=self.pick(SERVICES)))
