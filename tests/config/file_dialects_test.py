"""Files that have no single meaning: dialects of INI, YAML with several documents, and XML with
interleaved elements.

The expected values of the dialects are what PHP 8.2's parse_ini_file, MariaDB 10.11's
my_print_defaults and uWSGI 2.0's --show-config print, apart from the exceptions in files.md."""
import configparser
import json
import os
import subprocess
import tempfile

import yaml

from lib.config_history import History
from lib.node import confman_bin

PHP = r'''[PHP] ; main
engine = On
zone = "Europe/Berlin" ; ours
semicolon = "x;y"
escapes = "a\"b\\c\n\$d"
folder = "C:\dir\"
raw = 'a\'
lines = "one
two"
cut = a;b
hash = a #b
empty =
  x[] = 1
x[] = "2"
y[k] = 1
y["j"] = 2
limit = 1
limit = 2
extension = curl
extension = gd
ignored
'''
PHP_VALUES = {"PHP": dict(
    engine="On", zone="Europe/Berlin", semicolon="x;y", escapes='a"b\\c\\n$d', folder="C:\\dir\\",
    raw="a\\", lines="one\ntwo", cut="a", hash="a #b", empty="", x=["1", "2"], y=dict(k="1", j="2"),
    limit="2", extension=["curl", "gd"])}
MYSQL = r'''[mysqld] # the server
skip-name-resolve # faster=yes
quoted = "x#y" # note
cut=a#b
semicolon=a ; b
escapes=a\sb\\c\d
inner="a\"#b"
port=1
replicate-do-db=a
!includedir /etc/mysql/conf.d/
[client]
[mysqld]
port=2
replicate-do-db=b
'''
MYSQL_VALUES = {"client": {}, "mysqld": {
    "skip-name-resolve": True, "quoted": "x#y", "cut": "a", "semicolon": "a ; b",
    "escapes": "a b\\c\\d", "inner": 'a"#b', "port": "2", "replicate-do-db": ["a", "b"]}}
UWSGI = '[uwsgi]\nmaster\nenv = A=1\nname = "a" ; b\n  env = B=2\nroute = ^/a: log:x\n'
UWSGI_VALUES = {"uwsgi": dict(master=True, env=["A=1", "B=2"], name='"a" ; b', route="^/a: log:x")}
SUPERVISORD = '''[supervisord]
loglevel=info ; how much
[program:web]
command="/my app/run" -x "a;b" # note
environment=A="1", ; first
    B="2"
user="www"
priority=1
priority=2
'''
SPRING = '''server: {port: 80, tags: [a, b]}
name: shop
---
spring:
  config:
    activate:
      on-profile: prod
server.port: 443
server: {tags: [c]}
---
spring.config.activate.on-profile: "!prod"
debug: true
---
spring.profiles: prod & (eu | us)
name: far
---
'''


def configparser_values(text, **options):
    ini = configparser.RawConfigParser(**options)
    ini.read_string(text)
    return {s: dict(ini[s]) for s in ini.sections()}


def kubernetes(kind, name, **fields):
    return dict(apiVersion="v1", kind=kind, metadata=dict(name=name), **fields)


class FileDialectsTest(History):
    def bring(self, name, content, *options, status=0):
        """Imports a file with this content in place of the last one; returns standard error."""
        with tempfile.TemporaryDirectory() as folder:
            with open(os.path.join(folder, name), "wb") as f:
                f.write(content.encode() if isinstance(content, str) else content)
            done = subprocess.run(
                [confman_bin(), "import", os.path.join(folder, name), "--below", self.name("f/"),
                 "--replace", *options, "--endpoint", self.node.endpoint],
                capture_output=True, text=True, timeout=120, check=False)
        self.assertEqual(done.returncode, status, done.stderr)
        return done.stderr

    def stored(self):
        return self.done(self.call("GET", "/v1/export?format=json&prefix=" + self.name("f/")))

    def post(self, query, body):
        return self.call("POST", "/v1/import?prefix=%s&%s" % (self.name("f/"), query), "-H",
                         "Content-Type: text/plain", body=body.encode())

    def test_each_dialect_is_recognized_however_it_is_saved(self):
        supervisord = configparser_values(SUPERVISORD, strict=False,
                                          inline_comment_prefixes=(";", "#"))
        for form, text, expected, warning in (
                ("ini-php", PHP, PHP_VALUES, "line 18, column 1: limit is repeated"),
                ("ini-mysql", MYSQL, MYSQL_VALUES, "line 10, column 1: this line is skipped"),
                ("ini-uwsgi", UWSGI, UWSGI_VALUES, "line 4, column 12: uWSGI reads this as part"),
                ("ini-supervisord", SUPERVISORD, supervisord, "priority is repeated")):
            for saved in (text, "\ufeff" + text.rstrip(),
                          text.replace("\n", "\r\n").encode("utf-16")):
                with self.subTest(form, saved=saved[:8]):
                    self.assertIn("in the format " + form, self.bring("a.ini", saved))
                    self.assertEqual(self.stored(), expected)
            self.assertIn(warning, self.bring("a.txt", text, "--format", form))
            self.assertEqual(self.stored(), expected)

    def test_names_of_files_and_pythons_dialect(self):
        self.bring("my.cnf", "[client]\npassword=a#b\n")
        self.assertEqual(self.stored(), {"client": {"password": "a"}})
        self.bring("supervisord.conf", '[x]\na="b" ; c\n')
        self.assertEqual(self.stored(), {"x": {"a": '"b"'}})
        text = '[x]\na = "b" ; c\nd = e\\\n  f=g\n'
        self.assertEqual(self.bring("a.ini", text, "--format", "ini-python"), "")
        self.assertEqual(self.stored(), configparser_values(text))

    def test_an_unknown_dialect_gets_the_common_reading_and_warnings(self):
        said = self.bring("a.ini", '[s]\na = "x ; y" ; z\nb = 1 # c\nc\nd = #fff\nb = \'2\'\n')
        self.assertEqual(self.stored(), {"s": dict(a="x ; y", b=["1", "2"], c=True, d="#fff")})
        self.assertEqual(said.count("ini-php, ini-mysql"), 5, said)
        for line in ('a = "C:\\\\x"', "a = x\\", "a = issue #12", "a:b=c"):
            self.assertIn("INI parsers disagree", self.bring("a.ini", line, status=1))

    def test_uwsgis_conditions_do_not_become_unconditional(self):
        for end in ("endif", "endif =", "endfor="):
            text = "[uwsgi]\nmaster\nif-env = DEV\npy-autoreload = 1\n" + end
            self.assertIn("conditions", self.bring("a.ini", text, status=1))
        self.assertIn("reads this file differently",
                      self.bring("a.ini", text.replace("master\n", "")))

    def test_a_file_that_is_strict_ini_keeps_its_meaning(self):
        said = self.bring("php.ini", "[PHP]\na = b;c\nx[] = 1\n")
        self.assertEqual(self.stored(), {"PHP": {"a": "b;c", "x[]": "1"}})
        self.assertIn("PHP reads this file differently; for its rules, use the format ini-php",
                      said)
        self.assertEqual(self.bring("php.ini", "[PHP]\na = b\n"), "")

    def test_warnings_are_limited(self):
        warnings = self.done(self.post("format=ini", "[PHP]\n" + "a=1\n" * 14))["warnings"]
        self.assertEqual(warnings[10:], ["4 more warnings are not shown"])

    def test_interleaved_xml_elements(self):
        said = self.bring("a.xml", '<a><b k="1"/><c>x</c><b>2</b><c>y</c><d/><b><e/></b></a>')
        self.assertEqual(self.stored(),
                         {"a": {"b": [{"@k": "1"}, "2", {"e": ""}], "c": ["x", "y"], "d": ""}})
        self.assertIn("line 1, column 22: the elements b become one list", said)

    def test_spring_profiles(self):
        self.assertIn("profile default, without the documents for prod, prod & (eu | us); --select",
                      self.bring("a.yml", SPRING))
        self.assertEqual(self.stored(),
                         dict(server=dict(port=80, tags=["a", "b"]), name="shop", debug=True))
        prod = dict(server=dict(port=443, tags=["c"]), name="shop")
        self.assertEqual(self.bring("a.yml", SPRING.replace("\n", "\r\n"), "--select", "prod"), "")
        self.assertEqual(self.stored(), prod)
        self.bring("a.yml", SPRING, "--select", "eu,prod")
        self.assertEqual(self.stored(), dict(prod, name="far"))
        self.bring("a.yml", "spring.profiles.active: prod\n" + SPRING)
        self.assertEqual(self.stored(), {"spring.profiles.active": "prod", **prod})
        self.assertIn("no document is for the profile prd",
                      self.bring("a.yml", SPRING, "--select", "prd", status=1))
        for expression in ("a & b | c", "(a", "a b", "(" * 100):
            self.assertIn("malformed", self.bring(
                "a.yml", "a: 1\n---\nspring.profiles: " + expression, status=1))

    def test_profiles_that_others_activate(self):
        rest = "".join("---\nspring.config.activate.on-profile: %s\n%s: 1\n" % (x, x)
                       for x in "abc")
        for head, options, expected in (
                ("{group: {live: [a], a: 'b, live'}}", ("--select", "live"), "ab"),
                ("{group.a: c, active: a}", (), "ac"),
                ("{include: [b], active: c}", ("--select", "a"), "ab"),
                ("{include: b, default: c}", (), "b"),
                ("{active: '${PROFILE}', default: c}", ("--references-as-text",), "c")):
            self.bring("a.yml", "spring.profiles: %s\n%s" % (head, rest), *options)
            self.assertEqual(set(self.stored()), {"spring.profiles", *expected})

    def test_the_work_of_a_merge_is_limited(self):
        for text, limit in (("--- {}\n" * 1001, "1,000 documents"),
                            ("a: 1\n---\nspring.profiles: " + "a," * 200 + "a", "256 bytes"),
                            ("a: 1\n---\nspring.profiles.active: " + "a" * 1025, "1,024 bytes")):
            self.assertIn(limit, self.bring("a.yml", text, status=1))

    def test_other_documents_are_merged_unless_they_conflict(self):
        self.assertEqual(self.bring("a.yml", "a: {b: 1}\n---\na: {b: 1, c: 2}\nd: {}\n"), "")
        self.assertEqual(self.stored(), dict(a=dict(b=1, c=2), d={}))
        for text in ("a: 1\n---\na: 2\n", "a: {b: 1}\n---\na: 2\n", "a: 1\n---\na: {b: 2}\n"):
            self.assertIn("--select", self.bring("a.yml", text, status=1))
        self.bring("a.yml", "a: 1\n---\na: 2\n", "--select", "2")
        self.assertEqual(self.stored(), dict(a=2))
        self.assertIn("document 2 is not a mapping", self.bring("a.yml", "a: 1\n--- 2", status=1))

    def test_kubernetes_manifests(self):
        web = kubernetes("ConfigMap", "web", data=dict(port="80"))
        db = kubernetes("ConfigMap", "db", data=dict(port="5432"), binaryData=dict(k="/wA="))
        service = kubernetes("Service", "web", spec=dict(port=80))
        secret = kubernetes("Secret", "pw", stringData=dict(pw="hunter2"))
        said = self.bring("a.yaml", yaml.dump_all([service, web, secret]))
        self.assertIn("only ConfigMaps are imported, not Service/web, Secret/pw", said)
        self.assertEqual(self.stored(), dict(port="80"))
        text = yaml.dump_all([web, service, db])
        self.assertIn("--select NAME", self.bring("a.yaml", text))
        self.assertEqual(self.stored(),
                         {"web/port": "80", "db/port": "5432", "db/k": {"$bytes": "/wA="}})
        for choice, expected in (("web", dict(port="80")), ("Service/web", service)):
            self.assertEqual(self.bring("a.yaml", text, "--select", choice), "")
            self.assertEqual(self.stored(), expected)
        self.bring("a.yaml", text, "--format", "yaml")
        self.assertEqual(self.stored(),
                         {"ConfigMap/web": web, "Service/web": service, "ConfigMap/db": db})
        self.assertIn("the file has ConfigMap/web, Service/web, ConfigMap/db",
                      self.bring("a.yaml", text, "--select", "wbe", status=1))
        for words in ((), ("--select", "pw"), ("--select", "2")):
            self.assertIn("Kubernetes Secret",
                          self.bring("a.yaml", yaml.dump_all([service, secret]), *words, status=1))

    def test_select_over_rest_also_for_a_large_file(self):
        for padding in ("", "# padding\n" * 120000):
            self.bring("a.json", "{}")
            self.done(self.post("format=yaml&select=prod", SPRING + padding))
            self.assertEqual(self.stored()["server"]["port"], 443)
        for query in ("format=json&select=a", "format=yaml&select=", "format=yaml&select=prod"):
            self.problem(self.post(query, json.dumps(dict(a=1))), 400)
