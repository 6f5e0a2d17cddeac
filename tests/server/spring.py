"""Spring Cloud's Config, Eureka and Consul clients, unmodified; and Netflix's own server, asked the
same as confman. `make conformance` calls it, where there is Maven and Java 17."""
import os
import shutil
import subprocess
import sys

import eureka_differ
from consul_clients import HERE
from dns_test import Daemon, connects
from eureka_clients import START_SECONDS, StoryTest
from node import confman_bin, free_port, main, wait_until
from web import curl

FOLDER = os.path.join(HERE, "spring")
TARGET = os.path.join(FOLDER, "target")
# Of Netflix's server.
SERVER = ("spring.cloud.consul.enabled=false", "eureka.client.register-with-eureka=false",
          "eureka.client.fetch-registry=false")
QUIET = ["--spring.main.banner-mode=off", "--logging.level.root=warn",
         "--spring.cloud.config.import-check.enabled=false"]


def build():
    done = subprocess.run(["mvn", "-q", "-B", "compile", "dependency:build-classpath",
                           "-Dmdep.outputFile=target/classpath"], cwd=FOLDER, text=True,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)
    if done.returncode:
        sys.exit("Maven could not build Spring Cloud's clients:\n" + done.stdout[-3000:])


# Programs that run for a minute: they shall start soon.
SHORT = ("-Xmx256m", "-XX:TieredStopAtLevel=1")


def java(program, *properties, options=SHORT):
    with open(os.path.join(TARGET, "classpath"), encoding="utf-8") as f:
        path = os.path.join(TARGET, "classes") + ":" + f.read()
    return ["java", *options, "-cp", path, program, *QUIET,
            "--server.address=127.0.0.1", *("--" + p for p in properties)]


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


if __name__ == "__main__":
    if not shutil.which("mvn") or not shutil.which("java"):
        print("spring: there is no Maven or no Java, so Spring Cloud's clients are left out")
    else:
        build()
        main()
