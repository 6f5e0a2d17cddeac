"""Builds and starts Spring applications, by default those in tests/services/spring."""
import os
import subprocess
import sys

from lib.node import ROOT

FOLDER = os.path.join(ROOT, "tests", "services", "spring")
# Of Netflix's server.
SERVER = ("spring.cloud.consul.enabled=false", "eureka.client.register-with-eureka=false",
          "eureka.client.fetch-registry=false")
QUIET = ["--spring.main.banner-mode=off", "--logging.level.root=warn",
         "--spring.cloud.config.import-check.enabled=false"]


def build(folder=FOLDER):
    done = subprocess.run(["mvn", "-q", "-B", "compile", "dependency:build-classpath",
                           "-Dmdep.outputFile=target/classpath"], cwd=folder, text=True,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)
    if done.returncode:
        sys.exit("Maven could not build Spring Cloud's clients:\n" + done.stdout[-3000:])


# Programs that run for a minute: they shall start soon.
SHORT = ("-Xmx256m", "-XX:TieredStopAtLevel=1")


def java(program, *properties, options=SHORT, folder=FOLDER):
    with open(os.path.join(folder, "target", "classpath"), encoding="utf-8") as f:
        path = os.path.join(folder, "target", "classes") + ":" + f.read()
    return ["java", *options, "-cp", path, program, *QUIET,
            "--server.address=127.0.0.1", *("--" + p for p in properties)]
