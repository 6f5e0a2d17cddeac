"""`confman import apollo` against a mock of the portal's Open API."""
import re

from lib.node import ServerTest, confman_only
from lib.sink_targets import Web, cli
from lib.spring_repository import configs, properties


class Portal(Web):
    """The first request hits a rate limit. The token has no role for the application "hr"."""
    clusters = {"shop": ["default", "SH"], "web": ["default"], "pay": ["default", "sh"],
                "hr": ["default"]}
    authorized = ["shop", "web", "pay"]
    limited = True
    reads_of_web = 0

    def answer(self, request, body):
        path = request.path[len("/openapi/v1/"):]
        if self.limited:
            self.limited = False
            return 429, {}
        if path in ("apps", "apps/authorized"):
            return 200, [dict(appId=app)
                         for app in (self.clusters if path == "apps" else self.authorized)]
        app = re.search(r"apps/(\w+)", path)[1]
        if path.endswith("envclusters"):
            return 200, [dict(env="PRO", clusters=self.clusters[app])]
        if path.endswith("namespaces"):
            return 200, [dict(namespaceName=name, format="properties")
                         for name in ("application", "db")]
        cluster, namespace = re.search(r"clusters/(\w+)/namespaces/(\w+)", path).groups()
        self.reads_of_web += app == "web"
        return 403 if app == "hr" else 200, dict(configurations={namespace + ".in": cluster})


@confman_only
class ApolloTest(ServerTest):
    def test_import(self):
        portal = self.enterContext(Portal())
        words = ("import", "apollo", portal.url, "--source-token", "t")
        said = cli(self.node, *words)
        self.assertIn("hr: is left out", said)
        self.assertEqual(configs(self.node, "pro.sh"), {
            "shop/application.in": "SH", "shop/db/db.in": "SH",
            "pay/application.in": "sh", "pay/db/db.in": "sh",
            "web/application.in": "default", "web/db/db.in": "default"})
        self.assertEqual(portal.reads_of_web, 2, "one for each namespace")
        names = re.search(r"spring.cloud.config.name=(shop\S+)", said)[1]
        self.assertEqual(properties("%s/spring/%s/pro.sh" % (self.node.url, names))["db.in"], "SH")
        self.assertIn("hr: the token is not authorized",
                      cli(self.node, *words, "--replace", status=1))
        portal.authorized = list(portal.clusters)
        self.assertIn("HTTP 403", cli(self.node, *words, status=1))
