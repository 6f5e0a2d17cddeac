"""A server with projects that have objects of every kind, and a client for their members and keys.

Each name or text of a project is a word that consists of the project's stem and a kind, such as
"ourconfig". A word in a response thus tells whose it is, and what it is.
"""
import contextlib
import json
import os
from typing import Any

from generated.templates import Connection, Request, Response, fill
from lib import routes
from lib.databases import ADMIN, ADMIN_PASSWORD, Postgres
from lib.http_client import SECONDS
from lib.node import wait_until
from lib.pki import Openssl
from lib.projects import Team, add_user, enable_auth
from lib.protocols import add_listeners
from lib.receivers import HttpReceiver, MailReceiver
from lib.seal import sealed_node

KINDS = """project user guest key subject origin environment preview config value reason flag
    variant segment audience secret field password oldpassword schema guard draft comment rollout
    metric lock holder ca domain target client host failure directory account rotated service
    instance tag metadata checkurl checkheader checkoutput maintenance previewservice sharedconfig
    sharedvalue oldvalue sharedsegment sharedaudience sharedsecret sharedfield
    sharedpassword""".split()
# A review is required only in "audited", so that the roles can write elsewhere.
ENVIRONMENTS = ("dev", "prod", "audited")
TURN = "0123456789abcdef"


def flag(variant: str = "off", **more: Any) -> dict[str, Any]:
    return dict(variants={"on": True, variant: False}, defaultVariant=variant, **more)


def change(kind: str, key: str, value: Any, environment: str = "prod") -> dict[str, Any]:
    return dict(kind=kind, key=key, value=value, environment=environment)


def segment(key: str, user: str, environment: str = "prod") -> dict[str, Any]:
    return change("segment", key, dict(condition={"in": [{"var": "targetingKey"}, [user]]}),
                  environment)


class Project(Team):
    """`tokens` also has "auditor", "preview", "public" and "root". `words` has the word of each
    kind, and the IDs that the server has given."""

    def __init__(self, company: "Company", stem: str) -> None:
        self.company = company
        self.words: dict[str, Any] = {kind: stem + kind for kind in KINDS}
        self.words.update(n=0, receiver=company.receiver.url, endpoint=company.receiver.endpoint)
        name = self.words["project"]
        super().__init__(company.root, name, environments=ENVIRONMENTS, review=["audited"],
                         services=[self.words["service"], self.words["previewservice"]],
                         service_environment="prod")
        self.tokens["root"] = company.token
        for user, role in ((self.user("auditor"), "auditor"), (self.words["guest"], "viewer")):
            add_user(self.root, user)
            self.must("owner", "POST", "projects/{project}/members", dict(user=user, role=role))
        self.log_in("auditor")
        self.must("developer", "POST", "projects/{project}/environments",
                  dict(name="{preview}", parent="dev", ttl_s=86400))
        for who, fields in dict(preview=dict(environment="{preview}"), public=dict(
                role="public", environment="prod", origins=["https://{origin}.test"])).items():
            self.tokens[who] = self.must("owner", "POST", "projects/{project}/keys", fields)["key"]

    def user(self, role: str) -> str:
        return f"{self.words['user']}-{role}"

    def log_in(self, role: str) -> None:
        self.tokens[role] = self.root.login(self.user(role))

    def ask(self, who: str, request: Request) -> Response:
        return self.company.ask(self.tokens[who], request)

    def must(self, who: str, *parts: Any) -> Any:
        """Sends a request with this project's words. It must succeed."""
        request = Request(*parts).filled(self.words)
        response = self.ask(who, request)
        assert response.is_success, f"{who} sent {request} and got {response}"
        return response.json if response.text.startswith(("{", "[")) else response.text

    def populate(self) -> None:
        """Creates an object of each kind except services, as the least role that may."""
        self.must("owner", "POST", "projects/{project}/environments",
                  dict(name="{environment}", parent="prod"))
        self.must("root", "PUT", "pki/{ca}", {})
        self.must("root", "POST", "pki/{ca}/grants",
                  dict(project="{project}", environment="prod", names=["*.{domain}.test"]))
        self.words["csr"] = Openssl(self.company.node.folder).request(
            "www.%s.test" % self.words["domain"])[0]
        self.must("root", "PUT", "quotas/prefix/confman/config/prod/{project}/", dict(max_keys=999))
        self.must("root", "PUT", "roles/{guest}", {})
        self.must("root", "PUT", "quotas/user/{guest}", dict(rate=999))
        self.must("owner", "POST", "projects/{project}/keys",
                  dict(name="{key}", environment="prod"))
        self.must("owner", "POST", "projects/{project}/keys", dict(
            name="{key}-bound", environment="prod", issuer="k8s", subject="{subject}"))
        self.must("owner", "POST", "notifications?project={project}",
                  dict(name="{target}", url="{receiver}/{target}", events=["schema"]))
        for path, field in (("{secret}", "{field}"), ("{sharedsecret}", "{sharedfield}")):
            self.must("developer", "PUT", "secrets/prod/%s?namespace={project}" % path,
                      dict(data={field: "{oldpassword}"}))
        self.must("developer", "PUT", "config/{project}/{sharedconfig}?environment=prod",
                  dict(value="{oldvalue}"))
        self.change_everything()

    def change_everything(self) -> None:
        """Each call writes the kinds of object that change every day."""
        self.words["n"] += 1
        self.write_values()
        self.write_rules()
        self.must("prod", "POST", "locks/{lock}:acquire",
                  dict(id=TURN, ttl_ms=86400000, value="{holder}"))
        issued = self.must("prod", "POST", "certificates", dict(csr="{csr}"), self.client_header())
        self.words.update(serial=issued["serial"], certificate=issued["certificate"])
        self.must("prod", "PUT", "certificates/served", dict(certificate="{certificate}"),
                  self.client_header())
        self.must("ci", "POST", "apply", dict(
            name="{directory}", project="{project}", change_log="{reason}",
            objects=dict(configs={"dev/{project}/applied": "{value}-{n}"})))
        self.propose_and_roll_out()

    def client_header(self) -> dict[str, str]:
        return {"X-Confman-Client": fill("{client}; instance={client}-1; host={host}", self.words)}

    def write_values(self) -> None:
        for environment in ("dev", "{project}.{preview}", "{project}.{environment}", "prod"):
            self.words["revision"] = self.must("developer", "POST", "txn", dict(changes=[
                change("config", "{project}/{config}", "{value}-{n}", environment),
                segment("{project}.{segment}", "{audience}-{n}", environment),
                change("flag", "{project}.{flag}", flag(
                    "{variant}", description="{value}-{n}", metadata=dict(public=True),
                    targeting={"if": [{"$ref": "{project}.{segment}"}, "on", None]}), environment)],
                change_log="{reason}"))["revision"]
        self.must("developer", "POST", "txn", dict(change_log="{reason}", changes=[
            change("config", "{project}/{sharedconfig}", "{sharedvalue}-{n}"),
            segment("{project}.{sharedsegment}", "{sharedaudience}-{n}")]))
        for path, data in (("{secret}", {"{field}": "{password}"}),
                           ("{sharedsecret}", {"{sharedfield}": "{sharedpassword}"})):
            self.must("developer", "PUT", "secrets/prod/%s?namespace={project}&reason={reason}"
                      % path, dict(data=data))
        self.publish(*fill([change("config", "{project}/{config}", "{value}-{n}", environment)
                            for environment in ("default", "audited")], self.words))

    def write_rules(self) -> None:
        for key in ("{config}", "{sharedconfig}"):
            self.must("root", "PUT", "schemas/{project}/" + key, dict(description="{schema}-{n}"))
        self.must("root", "PUT", "guards/{project}/{guard}", dict(max_value_bytes="{n}"))
        self.must("owner", "POST", "projects/{project}/metrics",
                  dict(name="{metric}", kind="mean", margin="{n}"))

    def propose_and_roll_out(self) -> None:
        """Leaves an open draft of a private config and one of a shared one, and a rollout that
        waits for a person."""
        for key, id_word in (("{config}", "draft_id"), ("{sharedconfig}", "shareddraft_id")):
            self.words[id_word] = self.must("developer", "POST", "drafts", dict(
                title="{draft}", change_log="{reason}",
                changes=[change("config", "{project}/" + key, "{draft}")]))["id"]
            self.must("approver", "POST", "drafts/{%s}:comment" % id_word, dict(text="{comment}"))
        if "rollout_id" in self.words:
            self.must("approver", "POST", "rollouts/{rollout_id}:abort", dict(why="{reason}"))
        self.must("developer", "PUT", "flags/{project}.{rollout}-{n}?environment=prod", flag())
        self.words["rollout_id"] = self.must("developer", "POST", "rollouts", dict(
            changes=[change("flag", "{project}.{rollout}-{n}", dict(flag(), defaultVariant="on"))],
            change_log="{reason}", waves=[dict(percent=10), dict(percent=100)],
            gates=[dict(person=1)], bake_s=86400))["id"]

    def register_services(self) -> None:
        """One instance has a check that fails, one reports a failure, one is in maintenance, and
        one belongs to the preview. The last is registered as Eureka's clients do."""
        def register(who: str, service: str, suffix: str, **more: Any) -> str:
            return self.must(who, "POST", "register", dict(
                service=service, id="{instance}-" + suffix, port=80, ttl_s=86400, tags=["{tag}"],
                metadata=dict(note="{metadata}"), **more))["instance_id"]

        self.words["instance_id"] = register("prod", "{service}", "{n}", client="{client}")
        register("preview", "{previewservice}", "{n}")
        register("prod", "{service}", "checked", checks=[dict(
            http="{receiver}/gone/{checkurl}", method="POST", body="x", failures=1,
            interval_s=86400, headers={"X-Note": "{checkheader}"})])
        self.must("prod", "POST", "heartbeat", dict(
            instance_id=register("prod", "{service}", "failing"), status="critical",
            output="{checkoutput}"))
        self.must("prod", "PUT", "maintenance", dict(
            instance_id=register("prod", "{service}", "resting"), reason="{maintenance}"))
        self.must("prod", "POST", "/eureka/apps/{service}", dict(instance=dict(
            instanceId="{instance}-eureka", hostName="h", app="{service}", ipAddr="127.0.0.1",
            vipAddress="{service}", secureVipAddress="{service}", status="UP",
            dataCenterInfo=dict(name="MyOwn"), leaseInfo=dict(durationInSecs=86400))))
        wait_until(lambda: "404" in json.dumps([
            check.get("output") for one in self.must("prod", "GET", "services/{service}:explain")
            for check in one["checks"]]), SECONDS, "the check has failed")

    def subscribe(self) -> None:
        """Leaves a client connected that has failed to apply the project's configs."""
        stream = self.company.connect()
        stream.send(self.tokens["prod"], Request("GET", "subscribe?prefix=%s/" % self.name, None,
                                                 self.client_header()))
        assert stream.read_head() == 200, stream.head
        welcome = json.loads(next(line for piece in stream.pieces() for line in piece.splitlines()
                                  if line.startswith("data:"))[5:])
        self.must("prod", "POST", "subscribe/" + welcome["stream"],
                  dict(type="ack", revision=welcome["revision"], error="{failure}"))

    def roll_out_to_the_client(self) -> None:
        """The rollout takes the place of the flag's in `words`."""
        self.words["rollout_id"] = self.must("developer", "POST", "rollouts", dict(
            changes=[change("config", "{project}/{rollout}", "{value}")], bake_s=86400,
            beside=True))["id"]
        wait_until(lambda: self.words["client"] in json.dumps(
            self.must("viewer", "GET", "rollouts/{rollout_id}/clients")), SECONDS,
            "the rollout lists the client")

    def share_with(self, reader: "Project") -> None:
        """Shares a config, a secret and a segment, which the reader then uses."""
        for kind, name in dict(config="{project}/{sharedconfig}", secret="{sharedsecret}",
                               segment="{project}.{sharedsegment}").items():
            self.must("owner", "POST", "projects/{project}/shares",
                      {"kind": kind, "name": name, "with": reader.name})
        self.words["friend"] = reader.name
        references = fill(["{project}/{sharedconfig}", "secret:{project}/@env/{sharedsecret}"
                           "#{sharedfield}", "{project}.{sharedsegment}"], self.words)
        reader.must("developer", "POST", "txn", dict(changes=[
            change("config", "{project}/uses", "${%s} ${%s}" % tuple(references[:2])),
            # An own environment gets no shared secret.
            change("config", "{project}/uses", "${%s}" % references[0],
                   "{project}.{environment}"),
            change("flag", "{project}.uses",
                   flag(targeting={"if": [{"$ref": references[2]}, "on", None]}))]))


class Company:
    """As a context manager, it runs a server with authentication, all listeners and an audit log,
    and the servers at which its notifications and health checks arrive."""

    def __enter__(self) -> "Company":
        with contextlib.ExitStack() as self.stack:
            self.receiver = self.stack.enter_context(HttpReceiver())
            self.mail = self.stack.enter_context(MailReceiver())
            self.node = sealed_node(args=("--bcrypt-cost", "4", "--auth-token-ttl", "3600"))
            self.node.args += ["--audit-log", os.path.join(self.node.folder, "audit.log"),
                               "--notify-allow",
                               f"{self.receiver.endpoint},127.0.0.1:{self.mail.port}"]
            add_listeners(self.node, omit=("dns",))
            self.stack.enter_context(self.node)
            self.root = enable_auth(self.node)
            self.token = self.root.login("root")
            self.root.put(routes.ISSUER[1], routes.ISSUER[2])
            self.connections: dict[str, Connection] = {}
            self.stack = self.stack.pop_all()
        return self

    def __exit__(self, *unused: object) -> None:
        self.stack.close()

    def connect(self, listener: str = "rest") -> Connection:
        connection = Connection(self.node.ports[listener])
        self.stack.callback(connection.close)
        return connection

    def ask(self, token: str, request: Request) -> Response:
        connection = self.connections.get(request.listener)
        if not connection or not connection.is_reusable:
            connection = self.connections[request.listener] = self.connect(request.listener)
        connection.send(token, request)
        return Response(connection.read_head(), "".join(connection.pieces()), connection.head)

    def start_rotations(self, database: Postgres, *projects: Project) -> None:
        """The database is called "main". The secrets are in prod."""
        for project in projects:
            database.add_account(project.words["account"], "pw")
        self.root.put("databases/main", dict(
            url=database.url, user=ADMIN, password=ADMIN_PASSWORD,
            allow={project.name + "/prod": [project.words["account"]] for project in projects}))
        for project in projects:
            project.must("developer", "PUT", "rotations/prod/{rotated}?namespace={project}",
                         dict(database="main", accounts=["{account}"]))
