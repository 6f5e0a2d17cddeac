"""Configs with environments, schemas, drafts and rollbacks: REST, gRPC, etcd, Spring and MCP."""
import collections
import json

from .client import FOUND_OR_NOT, OK, quote
from .run import Family, same, step, view

# An environment only inherits from an earlier one, so there is no cycle.
ENVIRONMENTS = ("default", "prod", "E.-_" + "e" * 46)
KEYS = ("shop/a", "shop/b/c", "shop/é \"%?#&+\\<", "shop/" + "k" * 251, "application/a")
SCHEMAS = ("shop/a", "shop/b/", "application/")
TYPES = {"integer": int, "string": str, "object": dict}
VIOLATION = (422,)


def text_of(value):
    return value if isinstance(value, str) else json.dumps(value)


def typed(value):
    """A write that names no type would keep the type that the config has."""
    return {"value": value, "type": {int: "number", str: "string", dict: "json"}[type(value)]}


def value_of(item):
    """Decodes a config of our gRPC API."""
    return item.value.decode() if item.type == "string" else json.loads(item.value)


class Configs(Family):
    share = 3

    def __init__(self, run):
        super().__init__(run)
        self.values = {}        # (environment, key): value
        self.parents = {}
        self.schemas = {}       # name: allowed JSON types
        self.writes = collections.Counter()
        self.drafts = []        # (ID, changes, their old values, self.writes at that time)
        self.past = collections.deque(maxlen=5)     # (revision, values)

    def subjects(self):
        return [(environment, key) for environment in ENVIRONMENTS for key in KEYS]

    def visible(self, environment, values, parents=None):
        """Returns what an environment has or inherits of {(environment, name): value}."""
        parent = (parents or self.parents).get(environment)
        return {**(self.visible(parent, values, parents) if parent else {}),
                **{name: value for (e, name), value in values.items() if e == environment}}

    def expected(self, environment):
        return self.visible(environment, self.values)

    def started(self):
        for environment in () if self.parents else ENVIRONMENTS[1:]:
            self.client.rest("PUT", "/v1/environments/" + environment, {})
            self.parents[environment] = None

    def new_value(self):
        n = self.run.fresh()
        return self.pick((n, f"v{n}", f"{n} é\"\\\n\t<&>'", {"n": n}, f"{n}" + "x" * 5000))

    def violated_schemas(self, key, value):
        return {name for name, types in self.schemas.items()
                if (key == name or (name.endswith("/") and key.startswith(name)))
                and value is not None and not isinstance(value, tuple(TYPES[t] for t in types))}

    def breaks_inherited(self, values, parents):
        """True if an environment would have an invalid value in place of a valid one."""
        return any(self.violated_schemas(key, self.visible(e, values, parents).get(key)) -
                   self.violated_schemas(key, old)
                   for e in ENVIRONMENTS for key, old in self.expected(e).items())

    def is_valid(self, changes):
        values = {place: v for place, v in {**self.values, **changes}.items() if v is not None}
        return not (any(self.violated_schemas(key, value) for (_, key), value in changes.items())
                    or self.breaks_inherited(values, self.parents))

    def status_of(self, changes):
        return OK if self.is_valid(changes) else VIOLATION

    def apply(self, changes):
        """Changes the model. None deletes."""
        for place, value in changes.items():
            self.writes[place] += 1
            self.values[place] = value
            if value is None:
                del self.values[place]

    def settle(self, changes):
        """Updates the model after a write that schemas validate, and checks the result."""
        if self.is_valid(changes):
            self.apply(changes)
        self.check(*self.pick(list(changes) or self.subjects()))

    def new_changes(self):
        places = self.random.sample(self.subjects(), self.random.randint(1, 4))
        changes = {place: None if place in self.values and self.chance(0.4) else self.new_value()
                   for place in places}
        return changes, [dict(environment=environment, key=key,
                              **({"op": "delete"} if value is None else typed(value)))
                         for (environment, key), value in changes.items()]

    # ---- steps ----

    @step(8)
    def put(self):
        (environment, key), value = self.pick(self.subjects()), self.new_value()
        changes = {(environment, key): value}
        if self.chance(0.5):
            self.client.rest("PUT", "/v1/config/" + quote(key), typed(value),
                             self.status_of(changes), environment=environment)
        else:
            done = self.client.own(
                "Configs", "Set", "INVALID_ARGUMENT", environment=environment, key=key,
                value=text_of(value).encode(), change_log="é" * 500,
                type=typed(value)["type"])
            same(done is not None, self.is_valid(changes))
        self.settle(changes)

    @step(2)
    def put_by_etcd(self):
        """A put keeps the type of the config. It is left out where there is none to keep."""
        (environment, key), value = self.pick(self.subjects()), self.new_value()
        if type(self.expected(environment).get(key)) is not type(value):
            return
        changes = {(environment, key): value}
        done = self.client.etcd("Put", "INVALID_ARGUMENT", value=text_of(value).encode(),
                                key=f"confman/config/{environment}/{key}".encode())
        same(done is not None, self.is_valid(changes))
        self.settle(changes)

    @step(4)
    def delete(self):
        if not self.values:
            return
        environment, key = place = self.pick(list(self.values))
        changes, protocol = {place: None}, self.pick(("rest", "grpc", "etcd"))
        accepted = self.is_valid(changes)
        if protocol == "rest":
            self.client.rest("DELETE", "/v1/config/" + quote(key), None, self.status_of(changes),
                             environment=environment)
        elif protocol == "grpc":
            same(self.client.own("Configs", "Delete", "INVALID_ARGUMENT", environment=environment,
                                 key=key) is not None, accepted)
        else:
            same(self.client.etcd("DeleteRange", "INVALID_ARGUMENT",
                                  key=("confman/config/%s/%s" % place).encode()) is not None,
                 accepted)
        if accepted:
            self.apply(changes)
        self.check(*place)

    @step(3)
    def transaction(self):
        (changes, items), dry_run = self.new_changes(), self.chance(0.3)
        self.client.rest("POST", "/v1/txn", {"changes": items}, self.status_of(changes),
                         dry_run="true" if dry_run else None)
        if dry_run:
            self.check(*self.pick(list(changes)))
        else:
            self.settle(changes)

    @step(1)
    def copy_environment(self):
        source, target = self.random.sample(ENVIRONMENTS, 2)
        form = self.pick(("json", "yaml"))
        file = self.client.rest("GET", "/v1/export", format=form, environment=source).body
        changes = self.difference(target, {key: self.values.get((source, key)) for key in KEYS})
        self.client.rest("POST", "/v1/import", file, self.status_of(changes), format=form,
                         environment=target, replace="true", prefix="", force="true")
        self.settle(changes)

    def difference(self, environment, wanted):
        return {(environment, key): value for key, value in wanted.items()
                if value != self.values.get((environment, key))}

    @step(2)
    def set_parent(self):
        at = self.random.randrange(1, len(ENVIRONMENTS))
        environment, parent = ENVIRONMENTS[at], self.pick((None, *ENVIRONMENTS[:at]))
        if not parent and self.chance(0.5):
            self.client.rest("DELETE", "/v1/environments/" + environment, force="true")
            self.client.rest("PUT", "/v1/environments/" + environment, {})
            self.parents[environment] = None
        elif self.breaks_inherited(self.values, {**self.parents, environment: parent}):
            self.client.rest("PUT", "/v1/environments/" + environment, {"parent": parent},
                             VIOLATION)
        else:
            self.client.rest("PUT", "/v1/environments/" + environment, {"parent": parent})
            self.parents[environment] = parent
        self.check(environment, self.pick(KEYS))
        self.run.families["Flags"].look()

    @step(2)
    def set_schema(self):
        name = self.pick(SCHEMAS)
        if self.schemas.pop(name, None):
            self.client.rest("DELETE", "/v1/schemas/" + name)
        else:
            self.schemas[name] = self.random.sample(list(TYPES), 2)
            self.client.rest("PUT", "/v1/schemas/" + name, {"type": self.schemas[name]})

    @step(2)
    def propose(self):
        changes, items = self.new_changes()
        if not self.is_valid(changes):
            self.client.rest("POST", "/v1/drafts", dict(title="t", changes=items), VIOLATION)
            return
        draft = (self.client.mcp("propose_change", title="t", changes=items) if self.chance(0.5)
                 else self.client.rest("POST", "/v1/drafts", dict(title="t", changes=items)).json)
        before = {place: self.values.get(place) for place in changes}
        self.drafts.append((draft["id"], changes, before, self.writes.copy()))
        self.check(*self.pick(list(changes)))

    @step(3)
    def publish(self):
        if not self.drafts:
            return
        number, changes, before, writes = self.drafts.pop(self.random.randrange(len(self.drafts)))
        path, expect = f"/v1/drafts/{number}", self.status_of(changes)
        self.client.rest("POST", path + ":comment", {"text": "é\"\n"})
        same(self.client.mcp("read_draft", id=number)["state"], "open")
        if any(self.values.get(place) != value for place, value in before.items()):
            expect = (409, 422)
        elif any(self.writes[place] != writes[place] for place in changes):
            expect += (409,)    # changed and changed back
        if self.client.rest("POST", path + ":publish", {}, expect).status in OK:
            self.apply(changes)
        self.client.rest("DELETE", path)
        self.check(*self.pick(list(changes)))

    @step(2)
    def remember(self):
        self.past.append((self.client.revision(), dict(self.values)))

    @step(2)
    def roll_back(self):
        """The history of configs outlives compactions."""
        if not self.past:
            return
        (revision, values), environment = self.pick(self.past), self.pick(ENVIRONMENTS)
        then = {key: values.get((environment, key)) for key in KEYS}
        items = self.client.rest("GET", "/v1/config", environment=environment, own="true",
                                 revision=revision).json["items"]
        same({item["key"]: item["value"] for item in items},
             {key: value for key, value in then.items() if value is not None})
        changes = self.difference(environment, then)
        self.client.rest("GET", "/v1/diff", prefix="", environment=environment,
                         **{"from": revision})
        self.client.rest("POST", "/v1/rollback",
                         dict(revision=revision, prefix="", environment=environment),
                         self.status_of(changes))
        self.settle(changes)

    @step(1)
    def refer(self):
        environment, key = self.pick(ENVIRONMENTS), self.pick(KEYS)
        value = self.expected(environment).get(key)
        self.client.rest("PUT", "/v1/config/link", {"value": {"to": "${%s}" % key}},
                         VIOLATION if value is None else OK, environment=environment)
        if value is not None:
            same(value_of(self.client.own("Configs", "Get", environment=environment, key="link",
                                          resolve=True)), {"to": value})
            self.client.rest("DELETE", "/v1/config/link", environment=environment)

    @step(1)
    def browse(self):
        self.client.rest("GET", self.pick((
            "/v1/timeline", "/v1/audit", "/v1/environments", "/v1/schemas", "/v1/drafts",
            "/v1/deliveries", "/v1/status", "/metrics", "/v1/history/" + quote(self.pick(KEYS)))))

    @step(1)
    def subscribe(self):
        self.run.leave_open(self.client.send(
            "rest", "GET", self.pick(("/v1/watch", "/v1/subscribe")), prefix="shop/",
            environment=self.pick(ENVIRONMENTS)))

    # ---- views ----

    @view
    def by_rest(self, environment, key):
        answer = self.client.rest("GET", "/v1/config/" + quote(key), expect=FOUND_OR_NOT,
                                  environment=environment)
        same(answer.json.get("value"), self.expected(environment).get(key))

    @view
    def by_rest_pages(self, environment, _):
        found, token = [], None
        while token or not found:
            page = self.client.rest("GET", "/v1/config", environment=environment, limit=2,
                                    page_token=token).json
            found.append({item["key"]: item["value"] for item in page["items"]})
            token = page.get("next_page_token")
        same([pair for page in found for pair in page.items()],
             sorted(self.expected(environment).items()))

    @view
    def by_grpc(self, environment, _):
        items = self.client.own("Configs", "List", environment=environment).items
        same({item.key: value_of(item) for item in items}, self.expected(environment))

    @view
    def by_etcd(self, environment, _):
        stored = self.client.etcd_prefix(f"confman/config/{environment}/")
        own = {key: value for (e, key), value in self.values.items() if e == environment}
        same({key: data.decode() if isinstance(own.get(key, ""), str) else json.loads(data)
              for key, data in stored.items()}, own)

    @view
    def by_mcp(self, environment, key):
        item = self.client.mcp("read_config", environment=environment, key=key)
        same(item and item["value"], self.expected(environment).get(key))

    @view
    def by_spring(self, environment, _):
        sources = self.client.rest("GET", "/spring/shop/" + environment).json["propertySources"]
        root, found = environment, {}
        while self.parents.get(root):
            root = self.parents[root]
        for source in sources:
            # Spring also adds "default" to an environment that is not declared.
            if root == "default" or not source["name"].endswith("(inherited)"):
                application = "shop" if source["name"].startswith("confman:shop") else "application"
                for name, value in source["source"].items():
                    found.setdefault(application + "." + name.removesuffix(".n"),
                                     {"n": value} if name.endswith(".n") else value)
        same(found, {key.replace("/", "."): value
                     for key, value in self.expected(environment).items()})
