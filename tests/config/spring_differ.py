"""Generated repositories, served by Spring Cloud Config's server and imported into confman, must
give a Spring Boot application the same properties. `make conformance` calls this after
tests/sink/peers.sh has installed the server."""
import glob
import itertools
import json
import os
import random
import re
import subprocess
import unittest
import urllib.request
import zipfile

import pytest
import yaml

from lib.dns_client import Daemon, connects
from lib.node import Node, wait_until
from lib.sink_targets import PEERS, cli
from lib.spring_repository import PROPERTIES_FILE, YAML_FILE, write_repository

JAVA = ("java", "-Xmx400m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
SEED = int(os.environ.get("SPRING_SEED", "1"))
REPOSITORIES = int(os.environ.get("SPRING_REPOSITORIES", "14"))
LABELS = os.environ.get("SPRING_LABELS")  # compares only these repositories, such as "r1,r4"
FILES = ("application", "shop", "order-service")
PROFILES = ("prod", "dev", "metrics", "eu-west")
APPLICATIONS = ("shop", "order-service", "unknown", "shop,order-service")
ACTIVE = ("default", "prod", "dev", "eu-west", "local", "prod,metrics", "metrics,prod",
          "prod,local", "dev,eu-west,prod", "cloud,eu-west,swagger,tls,prod,metrics")
JAR = {"application.properties": "t.jar0=jar\nt.jar1=jar\nt.jar2=jar\nt.own=jar\n",
       "application-prod.properties": "t.jar0=jar-prod\nt.jar1=jar-prod\nt.ownprod=jar-prod\n"}
NAMES = ["t.a", "t.b", "t.db.url", "t.db.pool.size", "t.log.level", "t.list0", "t.list1", "t.rows"]
SCALARS = ("010", "1_000", "1.10", "on", "No", "~", "0x1F", "'007'", "${t.jar2}", "${none:x}")


def generate_document(rng, origin):
    names = NAMES + ["t.jar0", "t.jar1"]
    document = {}
    for name in rng.sample(names, rng.randint(1, 4)):
        items = ["%s/%d" % (origin, i) for i in range(rng.randint(1, 3))]
        if name == "t.rows":
            document[name] = [{rng.choice("xy"): item} for item in items]
        elif name.startswith("t.list"):
            document[name] = items
        else:
            document[name] = rng.choice(SCALARS) if rng.random() < 0.2 else origin
    return document


def as_yaml(rng, document):
    return "".join("%s: %s\n" % (name, value if isinstance(value, str) else json.dumps(value))
                   for name, value in document.items()) + rng.choice(("", "# comment\n"))


def as_properties(rng, document):
    lines = []
    for name, value in document.items():
        if isinstance(value, str):
            lines.append(name + rng.choice(("=", ": ", " ")) + value)
        elif name == "t.rows":
            lines += ["%s[%d].%s=%s" % (name, i, *row.popitem()) for i, row in enumerate(value)]
        elif rng.random() < 0.3:
            lines.append("%s[]=%s" % (name, ", ".join(value)))
        else:
            lines += ["%s[%d]=%s" % (name, i, item) for i, item in enumerate(value)]
    return "\n".join(lines) + "\n"


def generate_file(rng, name, may_have_conditions):
    write, separator = (as_properties, "#---\n") if name.endswith("ties") else (as_yaml, "---\n")
    documents = []
    for i in range(rng.choice((1, 1, 2, 3))):
        conditional = may_have_conditions and rng.random() < 0.6
        document = generate_document(rng, "%s/%d" % (name, i))
        if conditional:
            document["spring.config.activate.on-profile"] = rng.choice(
                PROFILES + ("dev | prod", "metrics,eu-west"))
        documents.append(write(rng, document))
    return separator.join(documents)


def generate_repository(rng, conditions):
    files = {}
    for stem in FILES:
        for profile in ("",) + PROFILES:
            for extension in ("yml", "yaml", "properties"):
                name = "%s%s.%s" % (stem, profile and "-" + profile, extension)
                if rng.random() < (0.25 if profile else 0.6):
                    files[name] = generate_file(rng, name, conditions and not profile)
    return files


def get(url):
    with urllib.request.urlopen(url, timeout=120) as answer:
        return answer.read().decode()


class SpringDifferTest(unittest.TestCase):
    """Each repository is a label: a folder for Spring's server, a prefix for confman."""
    maxDiff = None

    @classmethod
    def setUpClass(cls):
        cls.node = cls.enterClassContext(Node())
        rng = random.Random(SEED)
        repositories = {"r%d" % i if i else "main": generate_repository(rng, i % 3 == 1)
                        for i in range(REPOSITORIES)}
        repositories["syntax"] = {"shop.yml": YAML_FILE, "shop-prod.properties": PROPERTIES_FILE}
        if LABELS:
            repositories = {label: repositories[label] for label in LABELS.split(",")}
        cls.labels = list(repositories)
        for label, files in repositories.items():
            folder = write_repository(cls.node.folder + "/repos/" + label, files,
                                      encoding="latin-1")
            cli(cls.node, "import", "spring", folder, "--source-profiles", ",".join(PROFILES),
                *(() if label == "main" else ("--below", "@%s/" % label)))
        server = cls.enterClassContext(Daemon([
            *JAVA, "-cp", PEERS + "/config/*",
            "org.springframework.cloud.config.server.ConfigServerApplication",
            "--spring.config.name=none", "--spring.profiles.active=native",
            "--logging.level.root=warn", "--server.address=127.0.0.1", "--server.port=%(port)d",
            "--spring.cloud.config.server.native.add-label-locations=false",
            "--spring.cloud.config.server.native.search-locations=file:%s/repos/{label}/"
            % cls.node.folder], {}, lambda _: True))
        wait_until(lambda: connects(server.port), 300, "Spring's server listens")
        cls.urls = "http://127.0.0.1:%d" % server.port, cls.node.url + "/spring"

    def run_clients(self, command_lines):
        jar, asked, results = (self.node.folder + name for name in ("/app.jar", "/in", "/out"))
        with zipfile.ZipFile(jar, "w") as archive:
            for name, text in JAR.items():
                archive.writestr(name, text)
        with open(asked, "w", encoding="utf-8") as f:
            json.dump(command_lines, f)
        path = [jar] + [name for name in glob.glob(PEERS + "/config/*.jar")
                        if not re.search("config-server|logback", os.path.basename(name))]
        subprocess.run([*JAVA, "-cp", ":".join(path),
                        os.path.join(os.path.dirname(__file__), "SpringClient.java"), asked,
                        results], check=True, cwd=self.node.folder)
        with open(results, encoding="utf-8") as f:
            return [json.loads(line) for line in f]

    @pytest.mark.timeout(1800)
    def test_applications_get_equal_properties(self):
        cases = list(itertools.product(self.labels, APPLICATIONS, ACTIVE))
        # Every third client names its profiles itself, and so skips the request for "default".
        cases = [(*case, "default" if i % 3 else case[2]) for i, case in enumerate(cases)]
        results = self.run_clients([
            ["--spring.config.import=configserver:" + url, "--spring.cloud.config.name=" + name,
             "--spring.cloud.config.label=" + label, "--spring.profiles.active=" + active,
             "--spring.cloud.config.profile=" + named]
            for label, name, active, named in cases for url in self.urls])
        equal, wrong = 0, []
        for case, theirs, ours in zip(cases, results[::2], results[1::2], strict=True):
            wrong += [(case, name, theirs.get(name), ours.get(name)) for name in theirs | ours
                      if theirs.get(name) != ours.get(name)]
            equal += theirs == ours
        print("%d combinations with %d properties: %d equal"
              % (len(cases), sum(map(len, results[::2])), equal))
        self.assertEqual(wrong[:40], [], "seed %d" % SEED)
        self.assertEqual(equal, len(cases))

    def test_merged_files_are_equal(self):
        readers = {"json": lambda text: json.loads(text).get("t"),
                   "yml": lambda text: yaml.safe_load(text).get("t"),
                   "properties": lambda text: sorted(re.findall(r"^t\..*", text, re.M))}
        paths = ["/%s/%s-%s." % (label, name, active) for label in self.labels
                 for name in ("shop", "order-service") for active in ("default", "prod,metrics")
                 if label != "syntax"]
        for path in paths:
            for extension, read in readers.items():
                theirs, ours = (read(get(url + path + extension)) for url in self.urls)
                self.assertEqual(ours, theirs, path + extension)
        print("%d merged files are equal" % (len(paths) * len(readers)))
