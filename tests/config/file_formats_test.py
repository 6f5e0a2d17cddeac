"""Files in every format that `confman import` reads, their dialects, and YAML or comments where
JSON is read."""
import base64
import configparser
import json
import os
import subprocess
import tempfile
import tomllib

import yaml

from lib.config_history import History
from lib.node import confman_bin

TOML = r'''# a service
title = "caf\u00e9 \"x\""
path = 'C:\temp'
"quoted.key" = { a.b = 1, c = [1, 2.5, "x", [true]], d = {} }
long = """
one \
   two
""three"""""
[db.pool]
size = -3 # a comment
[db]
limits.cpu = 0.5
[[servers]]
name = "a"
[servers.tls]
on = false
[[servers]]
ports = [
  80, # http
]
'''
INI = """; a comment
[db]
Host = db.example:5432
url: http://h/?a=b#c
empty =
[tool x]
list =
    one==1

    two
"""
YAML = """%YAML 1.2
---
base: &base {host: db, port: 5432, tags: &tags [a, b]}
more: &more {port: 1, tls: true}
prod:
  host: prod
  <<: [*base, *more]
again: *tags
"""
XML = """<?xml version="1.0" encoding="UTF-8"?>
<db tls="on">
  <!-- a comment -->
  <host>a &amp; é</host>
  <host zone="b"><![CDATA[ <b>
]]></host>
  <host/>
  <pool><size>01</size></pool>
</db>
"""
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

PRICE = "Zürich 5 €"
SAMPLES = {
    "json": '{"a": "@",\n"b": "x\\ny"}\n',
    "yaml": "a: @\nb: |\n  x\n  y\n",
    "env": "a='@'\nb='x\ny'\n",
    "properties": "a=@\nb=x\\\n  y\n",
    "toml": 'a = "@"\nb = """\nx\ny"""\n',
    "xml": "<r>\n<a>@</a>\n<b>x\ny</b></r>\n",
    "configmap": "apiVersion: v1\nkind: ConfigMap\ndata:\n  a: @\n  b: |\n    x\n    y\n",
    "ini": "[s]\na = @\nb = x\n  y\n",
    "ini-php": '[s]\na = "@"\nb = "x\ny"\n',
    "ini-mysql": "[s]\na = @\nb\n",
    "ini-uwsgi": "[s]\na = @\nb\n",
    "ini-supervisord": "[s]\na = @\nb = x\n  y\n",
    "ini-python": "[s]\na = @\nb = x\n  y\n",
}


class FileFormatsTest(History):
    """Files in every format that `confman import` reads, and YAML or comments where JSON is
    read."""

    def command(self, name, content, *words, status=0):
        """Runs a command whose last argument is a file with this content; returns its stderr."""
        with tempfile.TemporaryDirectory() as folder:
            with open(os.path.join(folder, name), "wb") as f:
                f.write(content.encode() if isinstance(content, str) else content)
            done = subprocess.run(
                [confman_bin(), *words, os.path.join(folder, name), "--endpoint",
                 self.node.endpoint], capture_output=True, text=True, timeout=120, check=False)
        self.assertEqual(done.returncode, status, done.stderr)
        return done.stderr

    def bring(self, name, content, *options, status=0):
        return self.command(name, content, "import", "--below", self.name("f/"), "--replace",
                            *options, status=status)

    def stored(self):
        return self.done(self.call("GET", "/v1/export?format=json&prefix=" + self.name("f/")))

    def post(self, query, body):
        return self.call("POST", "/v1/import?prefix=%s&%s" % (self.name("f/"), query), "-H",
                         "Content-Type: text/plain", body=body.encode())

    def test_each_format_as_its_usual_parser_reads_it_however_it_is_saved(self):
        ini = configparser.ConfigParser(interpolation=None)
        ini.optionxform = str
        ini.read_string(INI)
        for name, text, expected in (
                ("a.toml", TOML, tomllib.loads(TOML)),
                ("a.ini", INI, {s: dict(ini[s]) for s in ini.sections()}),
                ("a.yml", YAML + "---\n", yaml.safe_load(YAML)),
                ("a.xml", XML, {"db": {"@tls": "on", "pool": {"size": "01"},
                                       "host": ["a & é", {"@zone": "b", "$": " <b>\n"}, ""]}}),
                ("a.jsonc", '// a\n{"u": "http://h/*", /* b\n*/ "l": [1,],\n}\n',
                 {"u": "http://h/*", "l": [1]}),
                (".env.production", "A=1\nB='x\ny'\n", {"A": "1", "B": "x\ny"}),
                ("a.properties", '! a\na.b = caf\\u00e9 #1\nc:C:\\\\temp\nd "x,\\\n  y"\n',
                 {"a.b": "café #1", "c": "C:\\temp", "d": '"x,y"'})):
            for saved in (text, "\ufeff" + text, text.replace("\n", "\r\n").encode("utf-16")):
                with self.subTest(name, saved=saved[:8]):
                    self.assertEqual(self.bring(name, saved), "")
                    self.assertEqual(self.stored(), expected)

    def test_no_encoding_or_line_end_is_misread(self):
        def send(form, data):
            return self.call("POST", "/v1/import?replace=true&format=%s&prefix=%s"
                             % (form, self.name("f/")), "-H", "Content-Type: text/plain", body=data)

        for form, sample in SAMPLES.items():
            text = sample.replace("@", PRICE)
            self.done(send(form, text.encode()))
            expected = self.stored()
            self.assertIn(PRICE, json.dumps(expected, ensure_ascii=False))
            read = [(mark + text.replace("\n", end)).encode(encoding)
                    for mark, encoding in (("", "utf-8"), ("\ufeff", "utf-8"),
                                           ("\ufeff", "utf-16-le"), ("\ufeff", "utf-16-be"))
                    for end in ("\n", "\r\n", "\r")]
            refused = [text.encode("utf-16-le"), text.encode("utf-16-be"), text.encode("utf-32"),
                       text.encode("utf-16")[:-1]]
            (read if form == "properties" else refused).append(text.encode("cp1252"))
            for data in read:
                with self.subTest(form, data=data):
                    self.done(send(form, data))
                    self.assertEqual(self.stored(), expected)
            for data in refused:
                with self.subTest(form, data=data):
                    self.assertRegex(self.problem(send(form, data), 400)["detail"],
                                     r"line \d+, column \d+: .*save .* as UTF-8")

    def test_a_small_file_that_aliases_expand_to_many_configs(self):
        text = "a: &a {%s}\n" % ", ".join("k%d: 01" % i for i in range(50))
        text += "".join("b%d: *a\n" % i for i in range(99))
        plan = self.done(self.post("format=yaml&nested=true&dry_run=true", text))
        self.assertEqual(plan["added"], 5000)
        self.assertEqual(plan["warnings"][-1], "40 more numbers have an unusual spelling")

    def test_latin_1(self):
        self.assertIn("ISO 8859-1", self.bring("a.properties", b"a=caf\xe9\n"))
        self.assertEqual(self.stored(), {"a": "café"})
        self.assertIn("Windows-1252", self.bring("a.properties", b"a=5 \x80\n"))
        self.assertEqual(self.stored(), {"a": "5 €"})
        for other, why in ((b"a=\x81\n", "line 1, column 3: this is not Windows-1252"),
                           (b"a=caf\xe9\nb=caf\xc3\xa9\n", "line 1, column 6: this is not UTF-8")):
            self.assertIn(why, self.bring("a.properties", other, status=1))

    def test_numbers_that_lose_their_spelling(self):
        words = "01234 0755 +49123 1.10 1e3 0x1F 9007199254740993".split()
        text = "".join("k%d: %s\n" % pair for pair in enumerate(words)) + "port: 80\nhalf: 0.5\n"
        said = self.bring("a.yaml", text)
        self.assertEqual(said.count("warning"), len(words), said)
        self.assertIn("a.yaml: line 2, column 5: 0755 is kept as text", said)
        self.assertEqual([self.stored()["k%d" % i] for i in range(4)], [*words[:3], 1.1])
        self.assertNotIn("is read as", self.bring("a.yaml", text, "--numbers-as-text"))
        self.assertEqual(self.stored(),
                         dict({"k%d" % i: w for i, w in enumerate(words)}, port=80, half=0.5))
        self.bring("a.toml", "mode = 0o755\nday = 2024-02-29 07:00:00Z\n", "--numbers-as-text")
        self.assertEqual(self.stored(), {"mode": "0o755", "day": "2024-02-29 07:00:00Z"})
        self.problem(self.post("format=json&numbers_as_text=true", "{}"), 400)

    def test_warnings_in_the_answer_for_small_and_large_files(self):
        for padding in ("", "# padding\n" * 120000):
            text = "a: [%s]\n%s" % (", ".join(["01"] * 13), padding)
            warnings = self.done(self.post("format=yaml", text))["warnings"]
            self.assertIn("line 1, column 5: 01 is kept as text", warnings[0])
            self.assertEqual(warnings[10:], ["3 more numbers have an unusual spelling"])

    def test_placeholders_as_text(self):
        value = "${DB_HOST:localhost} $${x}"
        binary = base64.b64encode(value.encode()).decode()
        configmap = dict(apiVersion="v1", kind="ConfigMap", binaryData=dict(a=binary))
        for name, text in (("a.properties", "a=" + value), ("a.yaml", "a: " + value),
                           ("b.yaml", "a: !!binary " + binary), ("c.json", json.dumps(configmap))):
            self.assertIn("--references-as-text", self.bring(name, text, status=1))
            self.bring(name, text, "--references-as-text")
            self.assertEqual(self.call("GET", "/v1/export?format=env&prefix=" + self.name("f/"))
                             .body.decode().splitlines()[-1], "A='%s'" % value)
        self.bring(".env", "A=${HOST:x}\nB='${secret:n/p}'\nC=$A", "--references-as-text")
        self.assertEqual(self.stored(), dict(A="$${HOST:x}", B="$${secret:n/p}", C="$${HOST:x}"))

    def test_the_hint_about_placeholders_is_only_for_errors_of_references(self):
        hint = "add --references-as-text"
        for name, text in (("a.yaml", "a: ${x}\nb: [\n"), ("a.yaml", "a: ${x}\na: 1\n"),
                           (".env", "A=${B:-${C}}\n"), ("a.json", '["${x}"]')):
            self.assertNotIn(hint, self.bring(name, text, status=1))
        for padding in ("", "# padding\n" * 120000):
            self.assertIn(hint, self.bring("a.yaml", "a: ${missing}\n" + padding, status=1))

    def test_xml_with_a_bare_doctype_or_in_latin1(self):
        for head in ('<?xml version="1.0" encoding="ISO-8859-1"?>\r\n',
                     "<?xml version='1.0' encoding='latin1' ?><!DOCTYPE a>"):
            text = head + "<a é='ß'>ü</a>"
            self.assertEqual(self.bring("a.xml", text.encode("latin-1")), "")
            self.assertEqual(self.stored(), {"a": {"@é": "ß", "$": "ü"}})

    def test_bytes_is_an_ordinary_name_in_toml_and_ini(self):
        for name, text in (("a.toml", 'a."$bytes" = "aGk="'), ("a.ini", "[a]\n$bytes = aGk=")):
            self.bring(name, text)
            self.assertEqual(self.stored(), {"a": {"$json": {"$bytes": "aGk="}}})
            self.bring(name, text, "--nested")
            self.assertEqual(self.stored(), {"a/$bytes": "aGk="})
        self.bring("a.yaml", "a: !!binary aGk=\nb: {$bytes: aGk=}")
        self.assertEqual(self.stored(), dict(a="hi", b="hi"))

    def test_an_escape_across_continuation_lines(self):
        self.bring("a.properties", "a=\\u00\\\n  e9\nb=\\u\\\n\\\n00e9\nc=\\ud83d\\\n \\ude00\n")
        self.assertEqual(self.stored(), dict(a="é", b="é", c="\U0001f600"))

    def test_a_variable_in_an_env_default_is_refused(self):
        self.assertIn("line 3, column 3: a default holds a variable",
                      self.bring(".env", "A=1\nC=c\nB=${A:-${C}}\n", status=1))

    def test_unusual_files_that_0_2_imported(self):
        said = self.bring(".env", "D=x\nA=C:\\$D\nB=$$D\nC=a\0b\n")
        self.assertEqual(self.stored(), dict(D="x", A="C:\\x", B="$x", C="a\0b"))
        self.assertIn("line 2, column 5: \\$ before a variable", said)
        self.assertIn("zero byte", said)
        self.assertIn("UTF-16", self.bring(".env", "A=1".encode("utf-16-le"), status=1))
        self.bring("a.yaml", 'a: "x\u2028y\u2029z"\r\nb: 1\nc: [\'\u2028\']\n')
        self.assertEqual(self.stored(), dict(a="x\u2028y\u2029z", b=1, c=["\u2028"]))
        for text in ('a: "x \u2028y"', 'a: "x\x85y"', "a: x\u2028y\n", '# c\u2028a: "b"',
                     'a: "b"\u2028c: "d"'):
            self.assertIn("YAML 1.1 and 1.2 read U+", self.bring("a.yaml", text, status=1))

    def test_replace_refuses_a_file_that_defines_nothing(self):
        self.bring("a.env", "A=1")
        for name in ("a.yaml", "a.properties", "a.toml", "a.ini", "a.env"):
            self.bring(name, "# A=1\n", status=1)
        self.bring("a.yaml", "apiVersion: v1\nkind: ConfigMap\n", status=1)
        self.assertEqual(self.stored(), dict(A="1"))
        self.bring("a.yaml", "{}")
        self.assertEqual(self.stored(), {})

    def test_replace_needs_a_prefix(self):
        self.assertIn("--below", self.problem(self.call(
            "POST", "/v1/import?format=json&replace=true", body={"a": 1}), 400)["detail"])
        cli = self.node.cli.using()
        words = ("import", "-", "--format", "json", "--replace", "--dry-run")
        self.assertIn("--below", cli.run(*words, stdin="{}").stderr)
        self.assertIn("separator", cli.run(*words, "--below", "cache", stdin="{}").stderr)
        cli.must(*words, "--below", "", stdin="{}")

    def test_nested_keeps_an_object_whose_names_have_slashes(self):
        annotations = {"prometheus.io/scrape": "true"}
        self.bring("a.json", json.dumps(dict(pod=dict(annotations=annotations, n=1))), "--nested")
        document = self.call("GET", "/v1/document?prefix=" + self.name("f/")).json
        self.assertEqual(document, dict(pod=dict(annotations=annotations, n=1)))

    def test_configmap(self):
        whole = dict(apiVersion="v1", kind="ConfigMap", metadata=dict(name="web"),
                     data={"port": "80", "app.conf": "a\nb\n"}, binaryData=dict(logo="/wA="))
        for name, text in (("a.yaml", yaml.dump(whole)), ("a.json", json.dumps(whole))):
            self.bring(name, text)
            self.assertEqual(self.stored(), dict(whole["data"], logo={"$bytes": "/wA="}))
        self.assertIn("quote port", self.bring(
            "a.yaml", yaml.dump(dict(whole, data=dict(port=80))), status=1))
        self.assertIn("not a ConfigMap",
                      self.bring("a.yaml", "a: b", "--format", "configmap", status=1))
        self.bring("a.yaml", yaml.dump(whole), "--format", "yaml")
        self.assertEqual(self.stored(), whole)

    def test_other_kubernetes_objects(self):
        secret = dict(apiVersion="v1", kind="Secret", data=dict(pw="aHVudGVyMg=="))
        for whole in (secret, dict(apiVersion="v1", kind="List", items=[{}, secret])):
            for words in ((), ("--nested", "--format", "yaml")):
                self.assertIn("Kubernetes Secret",
                              self.bring("a.yaml", yaml.dump(whole), *words, status=1))
        maps = dict(apiVersion="v1", kind="List", items=[dict(secret, kind="ConfigMap")])
        self.assertIn("import each one separately", self.bring("a.json", json.dumps(maps)))

    def test_errors_give_the_place_and_the_cause(self):
        for name, text, cause in (
                ("a.yaml", "apiVersion: v1\nkind: ConfigMap\ndata:\n  a: 0755\n",
                 "line 4, column 3: the values"),
                ("a.json", '{\n "é": [,]}', "line 2, column 8: "),
                ("a.json", '{} /* open', "line 1, column 4: "),
                ("a.json", '{}'.encode("utf-16-le"), "line 1, column 2: this is a zero byte"),
                ("a.yaml", "a: 1\na: 2\n", "line 2, column 1: a name comes twice: a"),
                ("a.yaml", "a: 1\n---\na: 2\n", "give a values that cannot be merged"),
                ("a.env", "A=1\n\nA=2\n", "line 3, column 1: a name comes twice: A"),
                ("a.properties", "a=1\n# c\nb=C:\\users\n", "line 3, column 5: a \\u is"),
                ("a.env", 'A=1\nB="x\ny\n', "line 2, column 3: this quote is not closed"),
                ("a.env", "A='x\ny' z\n", "line 2, column 4: only a comment"),
                ("a.env", "A=1\nNAME x\n", 'line 2, column 6: "=" must follow'),
                ("a.ini", "[s]\nno name\n", "line 2, column 1: this is not NAME = value"),
                ("a.properties", "\\\n#a=1\n", "line 1, column 1: "),
                ("a.properties", "spring.config.activate.on-profile=a", "import spring"),
                ("a.toml", "a = 01\n", "line 1, column 5: this is not a value"),
                ("a.toml", "[a]\n[a]\n", "line 2, column 1: a name comes twice"),
                ("a.toml", "a = {}\na.b = 1\n", "line 2, column 1: this key is already defined"),
                ("a.toml", "a = 2023-02-29\n", "line 1, column 5: "),
                ("a.xml", "<a>\n<b></a>", "line 2, column 6: mismatched tag"),
                ("a.xml", "<a>x<b/></a>", "both text and child elements"),
                ("a.xml", "<a><b/>x</a>", "both text and child elements"),
                ("a.xml", '<!DOCTYPE a [<!ENTITY e "x">]><a/>', "DOCTYPE with a DTD"),
                ("a.xml", '<!DOCTYPE a SYSTEM "a.dtd"><a/>', "DOCTYPE with a DTD"),
                ("a.xml", "<!DOCTYPE a><a>&e;</a>", "undefined entity"),
                ("a.xml", b"<a>\xe9</a>", "line 1, column 4: "),
                ("a.xml", b'<?xml version="1.0" encoding="KOI8-R"?><a>\xe9</a>', "column 43: "),
                ("a.xml", '<?xml version="1.0" encoding="latin1"?><a>é</a>', "another encoding"),
                ("a.toml", "a =\u00a01", "line 1, column 4 has a no-break space"),
                ("a.ini", "[s]\na =\u00a01", "whether U+00A0 is a space"),
                ("a.ini", "[s]\na = 1 #b\n", "line 2, column 7: INI parsers disagree"),
                ("a.ini", '[s]\na = "1" "2"\n', "line 2, column 5: INI parsers disagree"),
                ("a.ini", "[s]\na = 1\n  b = 2\n", "line 3, column 3: INI parsers disagree")):
            with self.subTest(text):
                said = self.bring(name, text, status=1)
                self.assertIn(name, said)
                self.assertIn(cause, said)
        self.assertEqual(self.stored(), {})

    def test_limits(self):
        doubling = "a0: &a0 x\n" + "".join(
            "a%d: &a%d [*a%d, *a%d]\n" % (i + 1, i + 1, i, i) for i in range(40))
        deep = "[" * 40 + "%s" + "]" * 40
        for form, text, cause in (
                ("yaml", doubling, "aliases expand to more than"),
                ("yaml", "a: &a %s\nb: %s" % (deep % 1, deep % "*a"), "more than 64 deep"),
                ("yaml", "".join("%%TAG !t%d! x\n" % i for i in range(101)), "more than 100"),
                ("xml", "<a>" * 100, "more than 64 deep"),
                ("xml", "<a>%s</a>" % (" " * (8 << 20)), "may have 8 MiB"),
                ("toml", "a = " + "[" * 100, "more than 64 deep"),
                ("toml", "a." * 100 + "a = 1", "more than 64 deep"),
                ("toml", "a = [" + "1," * 1000000 + "]", "more than 1,000,000 values")):
            self.assertIn(cause, self.problem(self.post("format=" + form, text), 400)["detail"])

    def test_other_commands_read_yaml_and_comments(self):
        key = self.name("k")
        self.command("s.yaml", "type: number\n", "schema", "set", key)
        self.command("c.yaml", "- key: %s\n  value: text\n" % key, "apply", status=1)
        self.command("c", "- key: %s\n  value: 7\n" % key, "apply", "--change-log", "seven")
        self.assertEqual(self.value(), 7)
        self.command("c.json", '// eight\n[{"key": "%s", "value": 8},]' % key, "apply")
        self.assertEqual(self.value(), 8)
        self.assertIn("c.yaml is not YAML: line 1, column 5: ",
                      self.command("c.yaml", "a: b: c", "apply", status=2))
        self.command("f.yaml", "flags:\n  from-yaml:\n    state: ENABLED\n    defaultVariant: on\n"
                     "    variants: {on: true, off: false}\n", "flag", "import")
        self.assertIn(b'"defaultVariant":"on"', self.call("GET", "/v1/flags/from-yaml").body)

    def test_other_commands_read_toml_and_name_the_formats_that_they_refuse(self):
        key = self.name("k")
        for text in ('type = "integer"\n', '{"type": "integer"}'):
            self.command("s.toml", text, "schema", "set", key)
            self.assertEqual(self.done(self.call("GET", "/v1/schemas/" + key))["schema"],
                             {"type": "integer"})
        self.assertIn("s.toml is not TOML: line 1, column 8: ",
                      self.command("s.toml", "type = x", "schema", "set", key, status=2))
        self.assertIn("the format ini is not supported",
                      self.command("s.ini", "type = x", "schema", "set", key, status=2))
        for text in ('name = "x"', 'name = "x: y"'):
            with tempfile.NamedTemporaryFile("w", suffix=".toml") as f:
                print(text, file=f, flush=True)
                done = subprocess.run([confman_bin(), "server", "--config", f.name], text=True,
                                      capture_output=True, timeout=120, check=False)
            self.assertIn("the format toml is not supported for settings", done.stderr)

    def test_json_is_read_whatever_the_name_of_its_file(self):
        key = self.name("k")
        for name in ("c.yaml", "c.ini", ".env.c"):
            self.command(name, json.dumps([dict(key=key, value=name + "\U0001f600")]), "apply")
            self.assertEqual(self.value(), name + "\U0001f600")

    def test_flag_set_reads_yaml_from_standard_input(self):
        def set_flag(text):
            return subprocess.run(
                [confman_bin(), "flag", "set", "piped", "-", "--endpoint", self.node.endpoint],
                input=text, capture_output=True, text=True, timeout=120, check=False)

        for text, expected in (("percentage: 10\n", b'"percentage":10'),
                               ('// more\n{"percentage": 20}', b'"percentage":20')):
            self.assertEqual(set_flag(text).stderr, "")
            self.assertIn(expected, self.call("GET", "/v1/flags/piped").body)
        done = set_flag("a: b: c")
        self.assertEqual(done.returncode, 2)
        self.assertIn("standard input is not YAML: line 1, column 5: ", done.stderr)


def configparser_values(text, **options):
    ini = configparser.RawConfigParser(**options)
    ini.read_string(text)
    return {s: dict(ini[s]) for s in ini.sections()}


def kubernetes(kind, name, **fields):
    return dict(apiVersion="v1", kind=kind, metadata=dict(name=name), **fields)


class FileDialectsTest(History):
    """Files that have no single meaning: dialects of INI, YAML with several documents, and XML with
    interleaved elements.

    The expected values of the dialects are what PHP 8.2's parse_ini_file, MariaDB 10.11's
    my_print_defaults and uWSGI 2.0's --show-config print, apart from the exceptions in ini.c."""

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
