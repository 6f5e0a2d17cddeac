"""Spring Cloud's Config, Eureka and Consul clients, unmodified; and Netflix's own server, asked the
same as confman. `make conformance` calls it, where there is Maven and Java 17."""
import shutil
import subprocess
import unittest

from lib.dns_client import Daemon, connects
from lib.eureka_story import START_SECONDS, StoryTest
from lib.node import confman_bin, free_port, wait_until
from lib.projects import Team, enable_auth
from lib.spring_apps import SERVER, build, java
from lib.web import curl
from services import eureka_differ


def setUpModule():
    if not shutil.which("mvn") or not shutil.which("java"):
        raise unittest.SkipTest("Spring Cloud's clients need Maven and Java")
    build()


class SpringTest(StoryTest):
    consul_port = 0

    def arguments(self):
        self.consul_port = free_port()
        return ["--listen-consul", "127.0.0.1:%d" % self.consul_port]

    def test_eureka(self):
        self.run_client(java(
            "shopper.Shopper", "spring.application.name=java", "server.port={own}",
            "spring.cloud.consul.enabled=false", "eureka.client.service-url.defaultZone="
            + self.eureka, "eureka.instance.prefer-ip-address=true",
            "eureka.instance.ip-address=127.0.0.1",
            "eureka.instance.lease-renewal-interval-in-seconds=1",
            "eureka.client.registry-fetch-interval-seconds=1",
            "eureka.client.jersey.enabled=false"), "java")     # as without a server beside it

    def test_consul(self):
        """Its members ask the program itself whether it is well."""
        self.run_client(java(
            "shopper.Shopper", "spring.application.name=java", "server.port={own}",
            "eureka.client.enabled=false", "spring.cloud.consul.host=127.0.0.1",
            "spring.cloud.consul.port=%d" % self.consul_port,
            "spring.cloud.consul.discovery.prefer-ip-address=true",
            "spring.cloud.consul.discovery.ip-address=127.0.0.1",
            "spring.cloud.consul.discovery.health-check-interval=1s"), "java", again=False)

    def test_config(self):
        def config_set(*words):
            subprocess.run([confman_bin(), "config", "set", *words, "--endpoint",
                            self.node.endpoint], check=True, capture_output=True)

        self.node.add_environments("prod")
        config_set("application/greeting", "hello", "--environment", "prod")
        config_set("shop/db/host", "db.prod", "--environment", "prod")
        with Daemon(java("greeter.Greeter", "spring.application.name=shop", "server.port=%(port)d",
                         "spring.config.import=configserver:%s/spring" % self.node.url,
                         "spring.profiles.active=prod", "eureka.client.enabled=false",
                         "management.endpoints.web.exposure.include=refresh",
                         "spring.cloud.consul.enabled=false"), {}, lambda _: True) as program:
            url = "http://127.0.0.1:%d" % program.port
            wait_until(lambda: connects(program.port), START_SECONDS, "it starts")
            self.assertEqual(curl(url + "/text").body, b"hello, db.prod")
            config_set("shop/db/host", "db.new", "--environment", "prod")
            self.assertIn("db.host", curl(url + "/actuator/refresh", "-X", "POST").json)
            self.assertEqual(curl(url + "/text").body, b"hello, db.new")

    def test_config_with_a_projects_key(self):
        root = enable_auth(self.node)
        key = Team(root, "shop", review=[]).tokens["prod"]
        root.set_config("application/greeting", "hello")
        for environment in ("default", "prod"):
            root.set_config("shop/db/host", "db." + environment, environment)
        for profiles in ((), ("spring.profiles.active=prod",)):
            with Daemon(java("greeter.Greeter", "spring.application.name=shop", *profiles,
                             "spring.config.import=configserver:%s/spring" % self.node.url,
                             "spring.cloud.config.headers.authorization=Bearer " + key,
                             "server.port=%(port)d", "eureka.client.enabled=false",
                             "spring.cloud.consul.enabled=false"), {}, lambda _: True) as program:
                wait_until(lambda: connects(program.port), START_SECONDS, "it starts")
                self.assertEqual(curl("http://127.0.0.1:%d/text" % program.port).body,
                                 b"hello, db.prod")

    def test_answers_of_eureka(self):
        port = free_port()
        url = "http://127.0.0.1:%d/eureka" % port
        server = java("server.EurekaServer", "server.port=%d" % port,
                      *SERVER, "eureka.server.use-read-only-response-cache=false")

        def ready():
            try:
                return curl(url + "/apps").status == 200
            except subprocess.CalledProcessError:
                return False

        with Daemon(server, {}, lambda _: True):
            wait_until(ready, START_SECONDS, "Eureka's server answers")
            self.assertEqual(eureka_differ.main(url, self.node.url + "/eureka"), 0)
