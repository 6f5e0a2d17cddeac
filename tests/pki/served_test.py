"""Which certificate an instance serves, and who is told when it must be replaced."""
import datetime
import http.server
import re
import ssl
import threading
import time
from typing import Any

from lib.agent import Agent
from lib.node import free_port, wait_until
from lib.pki import Openssl
from lib.projects import add_user
from lib.targets import Hook
from pki.engine_test import DAY_S, SECONDS, Case


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        pass


class TlsServer(http.server.ThreadingHTTPServer):
    context: ssl.SSLContext

    def __init__(self, openssl: Openssl, issued: dict[str, Any]) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.openssl, self.connections = openssl, 0
        self.address = "127.0.0.1:%d" % self.server_address[1]
        self.load(issued)
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def load(self, issued: dict[str, Any]) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.openssl.file(issued["certificate"] + issued["key"]))
        self.context = context

    def finish_request(self, request: Any, client_address: Any) -> None:
        self.connections += 1
        try:
            with self.context.wrap_socket(request, server_side=True) as secured:
                Handler(secured, client_address, self)
        except OSError:
            pass    # The check does not trust the certificate, or only connects.

    def __exit__(self, *_: Any) -> None:
        self.shutdown()
        self.server_close()


class ServedTest(Case):
    consul_port: int

    @classmethod
    def setUpClass(cls) -> None:
        cls.consul_port = free_port()
        cls.more_args = ("--listen-consul", "127.0.0.1:%d" % cls.consul_port)
        super().setUpClass()

    def setUp(self) -> None:
        super().setUp()
        self.viewer = self.shop.rest["viewer"]

    def foreign(self, serial: str, days_ago: int = 0, days_left: int = 90,
                subject: str = "/CN=old.example") -> dict[str, str]:
        """Makes a self-signed certificate. Only `openssl ca` can choose both of its dates."""
        run, file = self.openssl.run, self.openssl.file
        now = datetime.datetime.now(datetime.timezone.utc)
        start, end = ((now + datetime.timedelta(days)).strftime("%Y%m%d%H%M%SZ")
                      for days in (-days_ago, days_left))
        key = self.openssl.request("unused")[1]
        csr = run("req", "-new", "-utf8", "-key", file(key), "-subj", subject, "-addext",
                  "subjectAltName=DNS:www.example")
        config = ("[ca]\ndefault_ca=d\n[d]\ndatabase=%s\nserial=%s\nnew_certs_dir=%s\npolicy=p\n"
                  "default_md=sha256\ncopy_extensions=copy\n[p]\nCN=supplied\n"
                  % (file(""), file(serial + "\n"), self.node.folder))
        return dict(key=key, certificate=run(
            "ca", "-config", file(config), "-batch", "-notext", "-selfsign", "-keyfile", file(key),
            "-in", file(csr), "-startdate", start, "-enddate", end))

    def serve(self, issued: dict[str, Any]) -> TlsServer:
        return self.enterContext(TlsServer(self.openssl, issued))

    def register(self, server: TlsServer, **check: Any) -> str:
        check = check or dict(http="https://" + server.address, skip_verify=True)
        instance = self.app.post("register", dict(
            service="shop", id=self.name, port=server.server_address[1], ttl_s=0,
            checks=[dict(check, interval_s=1)]))["instance_id"]
        self.addCleanup(self.app.ask, "POST", "deregister", dict(instance_id=instance))
        return instance

    def shown(self) -> list[Any]:
        return [c for i in self.app.get("services/shop:explain")
                for c in i.get("certificates", [])]

    def await_shown(self, serial: str) -> Any:
        return wait_until(lambda: [c for c in self.shown() if c["serial"] == serial], SECONDS,
                          "the instance shows " + serial)[0]

    def served(self, client: Any = None) -> list[Any]:
        return [c for c in (client or self.viewer).get("certificates")["certificates"]
                if c["served_by"]]

    def findings(self, client: Any = None) -> list[str]:
        return [f["title"] for f in (client or self.viewer).get("doctor")["findings"]
                if re.search("serv(es|ing) a certificate|The CA ", f["title"])]

    def metrics(self) -> str:
        return self.root.expect(200, "GET", "/metrics").text

    def hook(self, client: Any, query: str) -> Hook:
        hook = self.enterContext(Hook())
        self.root.post("settings", dict(settings={"notify-allow": hook.host}))
        target = dict(url=hook.url, events=["problem"])
        name = client.post("notifications" + query, target)["name"]
        self.addCleanup(client.delete, "notifications/" + name + query)
        return hook

    def await_told(self, hook: Hook, text: str) -> None:
        wait_until(lambda: any(text in e["sentence"] for e in hook.events()), SECONDS, text)

    def test_a_check_that_fails_verification_records_the_certificate_once(self) -> None:
        server = self.serve(self.foreign("0a", 100, -1, '/CN=é\x1b"<b>'))
        instance = self.register(server, tcp=server.address, tls=True, failures=1)
        shown = self.await_shown("0a")
        self.assertEqual((shown["state"], shown["names"][-1]), ("expired", "www.example"))
        self.assertRegex(shown["issuer"] + shown["names"][0], "^CN=[ -~]+$")
        self.assertRegex(self.findings()[0], f"^The instance {instance} serves .* expired on 2")

        def stored() -> Any:
            body = dict(key="Y29uZm1hbi9wa2kvc2Vlbi8=", range_end="Y29uZm1hbi9wa2kvc2VlbjA=")
            return self.root.post("/v3/kv/range", body).get("kvs", [])
        wait_until(lambda: len(stored()) == 1, SECONDS, "earlier sightings are gone")
        before, probes = stored(), server.connections
        wait_until(lambda: server.connections > probes + 1, SECONDS, "two more probes")
        self.assertEqual(stored(), before)
        self.app.expect(204, "POST", "deregister", dict(instance_id=instance))
        self.assertEqual((self.served(), self.findings()), ([], []))
        wait_until(lambda: not stored(), SECONDS, "the sighting is deleted")

    def test_a_broken_reload_is_named_and_told_before_the_certificate_expires(self) -> None:
        hook = self.hook(self.shop.rest["owner"], "?project=shop")
        server = self.serve(self.foreign("0b", 80, 10))
        instance = self.register(server)
        self.await_told(hook, f"{instance} serves a certificate that expires on")
        self.assertIn('_problem{served_by="%s",state="expiring"} 1' % instance, self.metrics())
        add_user(self.root, "stranger")
        stranger = self.root.using(token=self.root.login("stranger"))
        self.assertEqual((self.findings(stranger), self.served(stranger)), ([], []))
        self.assertEqual(self.served(self.billing.rest["prod"]), [])
        self.assertEqual([c["serial"] for c in self.served(self.app)], ["0b"])
        fresh = self.issue(ttl_s=120)
        server.load(fresh)
        self.assertEqual(self.await_shown(fresh["serial"])["state"], "current")
        self.assertEqual(self.findings(), [])
        wait_until(lambda: "_problem{" not in self.metrics(), SECONDS, "the alert ends")
        self.root.post("settings", dict(settings={"problem-delay": "1"}))
        self.addCleanup(self.root.post, "settings", dict(settings={"problem-delay": "120"}))
        wait_until(lambda: any(e["action"] == "gone" for e in hook.events()), SECONDS, "its end")

    def test_the_list_shows_who_still_serves_a_renewed_or_revoked_certificate(self) -> None:
        holder = self.app.using(headers={"X-Confman-Client": "web; instance=web-1"})
        old = self.issue(holder)
        instance = self.register(self.serve(old))
        self.await_shown(old["serial"])
        self.assertEqual([(c["state"], c["outdated"]) for c in self.served()], [("current", False)])
        wait_until(lambda: self.issue(holder)["issued_at"] > old["issued_at"], SECONDS, "another")
        (listed,) = self.served()
        self.assertEqual((listed["ca"], listed["state"], listed["outdated"]),
                         (self.name, "renewed", True))
        self.assertEqual([s["name"] for s in listed["served_by"]], [instance])
        self.assertEqual(self.findings(), [])
        self.app.post("certificates/%s/revoke" % old["serial"], None)
        self.assertEqual((self.served()[0]["state"], self.shown()[0]["state"]), ("revoked",) * 2)
        self.assertEqual(self.findings(), [])

    def test_only_the_last_of_a_quick_series_is_current(self) -> None:
        app, self.app = self.app, self.app.using(headers={"X-Confman-Client": "q; instance=1"})
        serials = [self.issue()["serial"] for _ in range(4)]
        states = {c["serial"]: c["state"] for c in app.get("certificates")["certificates"]}
        self.assertEqual([states[s] for s in serials], ["renewed"] * 3 + ["current"])

    def test_a_revoked_certificate_is_a_problem_after_a_grace(self) -> None:
        self.report("web", "expires-first", self.issue(ttl_s=40)["certificate"], 900)
        issued = self.issue(ttl_s=40)
        self.report("web", "a", issued["certificate"], 900)
        self.app.post("certificates/%s/revoke" % issued["serial"], None)
        self.assertEqual(wait_until(self.findings, SECONDS, "the end of the grace"),
                         ["The instance shop/prod/web/a serves a certificate that is revoked"])

    def test_an_expired_ca_is_an_error(self) -> None:
        self.root.expect(201, "PUT", "pki/ended", dict(ttl_s=1))
        self.addCleanup(self.root.delete, "pki/ended")
        (found,) = wait_until(lambda: [f for f in self.root.get("doctor")["findings"] if
                                       "The CA ended expired on 2" in f["title"]], SECONDS, "it")
        self.assertEqual(found["severity"], "error")

    def test_replicas_without_an_instance_do_not_outdate_each_other(self) -> None:
        old = self.issue()
        self.register(self.serve(old))
        self.await_shown(old["serial"])
        wait_until(lambda: self.issue()["issued_at"] > old["issued_at"], SECONDS, "another")
        self.assertEqual([(c["state"], c["outdated"]) for c in self.served()], [("current", False)])

    def test_a_project_has_one_share_of_the_findings(self) -> None:
        body = dict(certificate=self.foreign("0e", 100, -1)["certificate"])
        for i in range(6):
            instance = self.app.post("register", dict(service="shop", port=1 + i))["instance_id"]
            self.addCleanup(self.app.ask, "POST", "deregister", dict(instance_id=instance))
            self.app.expect(204, "PUT", "certificates/served", dict(body, instance_id=instance))
            process = self.app.using(headers={"X-Confman-Client": "web; instance=p%d" % i})
            path = "certificates/served?environment=prod"
            process.expect(204, "PUT", path, body)
            self.addCleanup(process.ask, "PUT", path, dict(certificate=""))
        self.assertEqual(len(self.findings()), 10)

    def test_a_process_reports_what_it_serves(self) -> None:
        issued = self.issue()
        self.app.post("certificates/%s/revoke" % issued["serial"], None)

        def report(status: int, who: str, pem: str, client: Any = self.app, **fields: Any) -> None:
            client.using(headers={"X-Confman-Client": "web; instance=" + who}).expect(
                status, "PUT", "certificates/served?project=shop&environment=prod",
                dict(fields, certificate=pem))
        report(204, "a", issued["certificate"])
        for who in "bc":    # Their serial number is that of the record.
            report(204, who, self.foreign(issued["serial"])["certificate"], ttl_s=3600)
        self.assertEqual(sorted((c["served_by"][0]["name"], c["state"]) for c in self.served()), [
            ("shop/prod/web/a", "revoked"), ("shop/prod/web/b", "current"),
            ("shop/prod/web/c", "current")])
        ids, query = [], "certificates?page_size=1"
        while page := self.viewer.get(query):
            ids += [c["id"] for c in page["items"]]
            if not page.get("next_page_token"):
                break
            query = "certificates?page_size=1&page_token=" + page["next_page_token"]
        whole = self.viewer.get("certificates")["certificates"]
        self.assertEqual(ids, sorted(c["id"] for c in whole))
        self.assertEqual(self.served(self.billing.rest["owner"]), [])
        self.assertEqual(self.served(self.shop.rest["dev"]), [])
        for client in self.viewer, self.shop.rest["dev"], self.billing.rest["prod"]:
            report(403, "a", "", client)
        report(400, "a", issued["certificate"][:200])
        report(400, "a", issued["certificate"], ttl_s=4)
        # Each invented environment would have a limit of its own.
        self.app.using(headers={"X-Confman-Client": "web; instance=a"}).expect(
            400, "PUT", "certificates/served?environment=prod/1",
            dict(certificate=issued["certificate"]))
        for who in "abc":
            report(204, who, "")
        self.assertEqual(self.served(), [])

    def report(self, client: str, instance: str, pem: str, ttl_s: int = 5) -> None:
        rest = self.app.using(headers={"X-Confman-Client": f"{client}; instance={instance}"})
        rest.expect(204, "PUT", "certificates/served", dict(certificate=pem, ttl_s=ttl_s))
        if pem:
            self.addCleanup(self.report, client, instance, "")

    def test_a_silent_process_is_named_until_a_successor_reports(self) -> None:
        expired, fresh = self.foreign("0e", 100, -1)["certificate"], self.issue()["certificate"]

        def silent() -> list[str]:
            return sorted(s["client"] for c in self.served() for s in c["served_by"]
                          if "last_seen" in s)
        for crashed in "ab":    # Replicas run side by side, which shows in whole seconds.
            second = int(time.time())
            wait_until(lambda: int(time.time()) > second, SECONDS, "the next second")
            for replica in "ab":
                self.report("replicas", replica, expired)
            self.report("crashes", crashed, expired)
        wait_until(lambda: len(silent()) == 4, SECONDS, "all have fallen silent")
        self.assertRegex(self.findings()[0], "^The instance shop/prod/crashes/a was last seen on "
                         "2.* UTC, serving a certificate that expired on 2")
        self.assertIn("shop/prod/replicas/b (last seen 2", self.node.cli.using(
            token=self.shop.tokens["prod"]).must("certificate", "list"))
        self.report("crashes", "e", fresh, 900)
        self.assertEqual(silent(), ["replicas"] * 2)
        for _ in range(2):
            self.report("replicas", "c", fresh, 900)
            self.assertEqual((silent(), len(self.findings())), (["replicas"], 1))
        self.report("replicas", "d", fresh, 900)
        self.assertEqual((silent(), self.findings()), ([], []))

    def test_an_instance_reports_what_it_serves(self) -> None:
        issued = self.issue()
        instance = self.app.post("register", dict(service="shop", port=1))["instance_id"]
        body = dict(instance_id=instance, certificate=issued["certificate"])
        for client in self.viewer, self.billing.rest["prod"]:
            client.expect(403, "PUT", "certificates/served", body)
        self.app.expect(204, "PUT", "certificates/served", body)
        self.assertEqual([c["serial"] for c in self.shown()], [issued["serial"]])
        self.app.expect(204, "POST", "deregister", dict(instance_id=instance))
        self.app.expect(404, "PUT", "certificates/served", body)

    def test_the_host_agent_reports_what_its_check_sees(self) -> None:
        server = self.serve(self.foreign("0c"))
        agent = Agent("127.0.0.1:%d" % self.consul_port)
        self.addCleanup(agent.close)
        token = self.root.login("root")
        agent.args += ["--token-file", agent.write("token", token)]
        agent.start()

        def register(**check: Any) -> None:
            agent.must("PUT", "agent/service/register", dict(
                Name="shop", Check=dict(check, Interval="200ms")), token=self.shop.tokens["prod"])
        register(HTTP="https://" + server.address)
        self.await_shown("0c")
        server.load(self.foreign("0d"))
        self.await_shown("0d")
        register(TCP=server.address)
        wait_until(lambda: not self.shown(), SECONDS, "a check without TLS ends the sighting")
        agent.must("PUT", "agent/service/deregister/shop", token=self.shop.tokens["prod"])

    def test_a_ca_that_expires_soon_is_named_to_root(self) -> None:
        self.root.expect(201, "PUT", "pki/brief", dict(ttl_s=100))
        self.addCleanup(self.root.delete, "pki/brief")
        self.assertRegex(self.findings(self.root)[0], "^The CA brief is valid only until 2")
        self.assertEqual(self.findings(), [])
        self.assertIn("\nconfman_pki_cas_expiring 1\n", self.metrics())
        self.root.put("pki/brief", dict(replace=True, ttl_s=40 * DAY_S))
        self.assertEqual(self.findings(self.root), [])
