"""The model of the service registry and its views: REST, Consul, Eureka, DNS, xDS and more.

The model knows which instances exist. Their health is read over REST; the other protocols must
agree with it, and each step that changes health asserts its own effect.
"""
import dataclasses
import json
import re
from xml.etree import ElementTree

import dns.name
import dns.reversename

from lib import mesh_kit
from .client import FOUND_OR_NOT, quote
from .run import Family, same, view

SERVICES = ("web", "Web", "db", "a.b", "é \"%?#&+<", "s" * 63, "é" * 128)
TAGS = ("v1", "blue", "é \"%&")
# Instances are on loopback and have no active checks, so the server connects to nothing.
ADDRESSES = ("127.0.0.2", "127.0.0.3", "127.0.0.4", "127.255.255.254", "::1")
LOCAL = "127.0.0.1"
HEALTHY = ("passing", "warning")


def key_of(service):
    """Returns the name of a service as it is written in keys and instance IDs."""
    lower = service.encode().lower()
    return re.sub(rb"[^a-z0-9._-]", lambda m: b"%%%02X" % m[0][0], lower).decode()


def upper(service):
    return service.encode().upper().decode()


@dataclasses.dataclass
class Instance:
    service: str
    agent: str                  # the address of the host that registered it, or a node's name
    id: str
    address: str                # empty: that of its agent
    port: int
    tags: list
    meta: dict
    eureka_id: str = ""         # set if it was registered through Eureka

    @property
    def rest_id(self):
        return f"default/{key_of(self.service)}/{self.agent}/{self.id}"

    @property
    def eureka_name(self):
        return self.eureka_id or f"{self.agent}:{self.id}"


class Registry(Family):
    def __init__(self, run):
        super().__init__(run)
        self.instances = {}     # (agent, ID): Instance
        self.nodes = {}         # name: address, of nodes from Consul's catalog/register
        self.local_node = None

    def subjects(self):
        return [(service,) for service in SERVICES]

    def started(self):
        self.local_node = self.client.consul("GET", "agent/self").json["Config"]["NodeName"]

    def node_of(self, agent):
        if agent == LOCAL:
            return self.local_node
        return agent if agent in self.nodes else "ip-" + re.sub("[.:]", "-", agent)

    def host(self, instance):
        return instance.address or self.nodes.get(instance.agent, instance.agent)

    def of(self, service, tag=None):
        return [i for i in self.instances.values()
                if key_of(i.service) == key_of(service) and (tag is None or tag in i.tags)]

    def health(self, service):
        """Compares the REST list with the model, and returns {REST ID: health}."""
        found = self.client.rest("GET", "/v1/services/" + quote(service), health="any").json
        same({i["id"]: (i["host"], i["port"], i["tags"], i["metadata"]) for i in found},
             {i.rest_id: (self.host(i), i.port, i.tags, i.meta) for i in self.of(service)})
        return {i["id"]: i["health"] for i in found}

    def healthy(self, service, tag=None, states=HEALTHY):
        health = self.health(service)
        return [i for i in self.of(service, tag) if health[i.rest_id] in states]

    def endpoints(self, instances):
        return sorted((self.host(i), i.port) for i in instances)

    def consul_endpoints(self, entries):
        return sorted((e["Service"]["Address"], e["Service"]["Port"]) for e in entries)

    @view
    def by_rest(self, service):
        tag = self.pick((None, *TAGS))
        found = self.client.rest("GET", "/v1/services/" + quote(service), tag=tag).json
        same(sorted((i["host"], i["port"]) for i in found),
             self.endpoints(self.healthy(service, tag)))

    @view
    def by_names(self, _):
        names = (self.client.rest("GET", "/v1/services").json if self.chance(0.5) else
                 set(self.client.consul("GET", "catalog/services").json) - {"consul"})
        same(sorted(map(key_of, names)),
             sorted({key_of(i.service) for i in self.instances.values()}))

    @view
    def by_consul_health(self, service):
        tag, passing = self.pick((None, *TAGS)), self.chance(0.5)
        query = dict(filter=json.dumps(tag, ensure_ascii=False) + " in Service.Tags") \
            if tag and self.chance(0.5) else dict(tag=tag)
        found = self.client.consul("GET", "health/service/" + quote(service), **query,
                                   passing="" if passing else None).json
        same(self.consul_endpoints(found), self.endpoints(
            self.healthy(service, tag, ("passing",)) if passing else self.of(service, tag)))

    @view
    def by_consul_catalog(self, service):
        port = self.pick([0, *(i.port for i in self.of(service))])
        found = self.client.consul("GET", "catalog/service/" + quote(service), filter=(
            f'ServicePort != {port} and (ServiceID matches "." or not ServiceTags is empty)')).json
        same(sorted((e["Node"], e["ServiceID"], e["ServiceMeta"]) for e in found),
             sorted((self.node_of(i.agent), i.id, i.meta)
                    for i in self.of(service) if i.port != port))

    @view
    def by_consul_node(self, service):
        agent = self.pick([LOCAL, *self.nodes, *(i.agent for i in self.of(service))])
        node = self.client.consul("GET", "catalog/node/" + quote(self.node_of(agent))).json
        same(sorted(set(node["Services"]) - {"consul"}),
             sorted(name for a, name in self.instances if a == agent))
        self.client.consul("GET", self.pick((
            "catalog/nodes", "health/state/any", "health/checks/" + quote(service),
            "health/node/" + quote(self.node_of(agent)))))

    @view
    def by_eureka(self, service):
        path, form = self.pick(("apps", "apps/" + quote(service))), self.pick(("json", "xml"))
        answer = self.client.rest("GET", "/eureka/" + path, expect=FOUND_OR_NOT,
                                  headers={"Accept": "application/" + form})
        fields = ("app", "instanceId", "ipAddr", "status")
        if answer.status == 404:
            found = []
        elif form == "xml":
            found = [[i.findtext(field) for field in fields]
                     for i in ElementTree.fromstring(answer.body).iter("instance")]
        else:
            apps = (answer.json["applications"]["application"] if path == "apps"
                    else [answer.json["application"]])
            found = [[i[field] for field in fields] for app in apps for i in app["instance"]]
        same(sorted((name, address) for app, name, address, status in found
                    if app == upper(service) and status == "UP"),
             sorted((i.eureka_name, self.host(i)) for i in self.healthy(service)))
        self.client.rest("GET", "/eureka/" + self.pick(("apps/delta", "vips/" + quote(service))),
                         expect=FOUND_OR_NOT)

    @view
    def by_prometheus(self, service):
        groups = self.client.rest("GET", "/sd/prometheus", service=service).json
        same(sorted(target for group in groups for target in group["targets"]),
             sorted(f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
                    for host, port in self.endpoints(self.of(service))))

    @view
    def by_mcp(self, service):
        answer = self.client.mcp("explain_service", name=service)
        same(sorted(i["id"] for i in answer),
             sorted(i.rest_id for i in self.of(service)))

    @view
    def by_xds(self, service):
        """If no instance is healthy, xDS sends all that are not in maintenance."""
        if "%" in key_of(service):
            return      # not a name of the mesh
        name = "default/" + key_of(service)
        self.client.note("xds endpoints", name)
        stream = mesh_kit.Stream(self.client.channel, delta=self.chance(0.5),
                                 metadata=self.client.metadata)
        self.run.leave_open(stream)
        resources = stream.fetch(mesh_kit.ENDPOINTS, name)
        sockets = mesh_kit.values(resources.get(name, b""), 2, 2, 1, 1, 1)
        same(sorted((mesh_kit.values(s, 2)[0].decode(), *mesh_kit.values(s, 3)) for s in sockets),
             self.endpoints(self.healthy(service) or self.healthy(service, states=("critical",))))

    @view
    def by_dns(self, service):
        if "." in service or len(service.encode()) > 63:
            return
        tag, kind = self.pick((None, None, *TAGS)), self.pick(("A", "AAAA", "SRV", "SRV", "TXT"))
        labels = [tag, service, *self.pick((["svc"], ["service", "consul"]))]
        answer = self.client.dns(dns.name.Name([x.encode() for x in labels if x] + [b""]), kind)
        same(answer.rcode().name, "NOERROR" if self.of(service, tag) else "NXDOMAIN")
        expected = self.endpoints(self.healthy(service, tag))
        if kind == "SRV":
            glue = {record.name: record[0].address for record in answer.additional}
            same(sorted((glue[r[0].target], r[0].port) for r in answer.answer), expected)
        elif kind != "TXT":
            same(sorted(record[0].address for record in answer.answer),
                 sorted({host for host, _ in expected if (":" in host) == (kind == "AAAA")}))

    @view
    def by_dns_node(self, _):
        node = self.pick(("n1", "n2"))
        address = self.nodes.get(node)
        answer = self.client.dns(node + ".node.consul", "AAAA" if address == "::1" else "A")
        same([record[0].address for record in answer.answer], [address] if address else [])

    @view
    def by_reverse_dns(self, _):
        for address in ADDRESSES:
            answer = self.client.dns(dns.reversename.from_address(address), "PTR")
            if address not in self.nodes.values():    # those of catalog nodes may be refused
                used = any(self.host(i) == address for i in self.instances.values())
                same((answer.rcode().name, len(answer.answer)),
                     ("NOERROR", 1) if used else ("REFUSED", 0))
