"""Files in every format that `confman import` reads, and YAML or comments where JSON is read."""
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


class FileFormatsTest(History):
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

    def test_a_small_file_that_aliases_expand_to_many_configs(self):
        text = "a: &a {%s}\n" % ", ".join("k%d: 01" % i for i in range(50))
        text += "".join("b%d: *a\n" % i for i in range(99))
        plan = self.done(self.post("format=yaml&nested=true&dry_run=true", text))
        self.assertEqual(plan["added"], 5000)
        self.assertEqual(plan["warnings"][-1], "40 more numbers lose their spelling")

    def test_latin_1(self):
        self.assertIn("ISO 8859-1", self.bring("a.properties", b"a=caf\xe9\n"))
        self.assertEqual(self.stored(), {"a": "café"})
        for other in (b"a=\x80\n", b"a=caf\xe9\nb=caf\xc3\xa9\n"):
            self.assertIn("not UTF-8", self.bring("a.properties", other, status=1))

    def test_numbers_that_lose_their_spelling(self):
        words = "01234 0755 +49123 1.10 1e3 0x1F 9007199254740993".split()
        text = "".join("k%d: %s\n" % pair for pair in enumerate(words)) + "port: 80\nhalf: 0.5\n"
        said = self.bring("a.yaml", text)
        self.assertEqual(said.count("warning"), len(words), said)
        self.assertIn("a.yaml: line 2, column 5: 0755 is read as the number 755", said)
        self.assertEqual(self.stored()["k0"], 1234)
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
            self.assertEqual(warnings[0], "line 1, column 5: 01 is read as the number 1")
            self.assertEqual(warnings[10:], ["3 more numbers lose their spelling"])

    def test_placeholders_as_text(self):
        value = "${DB_HOST:localhost} $${x}"
        binary = base64.b64encode(value.encode()).decode()
        configmap = dict(apiVersion="v1", kind="ConfigMap", binaryData=dict(a=binary))
        for name, text in (("a.properties", "a=" + value), ("a.yaml", "a: " + value),
                           ("b.yaml", "a: !!binary " + binary), ("c.json", json.dumps(configmap))):
            self.assertIn("--references-as-text", self.bring(name, text, status=1))
            self.bring(name, text, "--references-as-text")
            self.assertEqual(self.call("GET", "/v1/export?format=env&prefix=" + self.name("f/"))
                             .body.decode(), "A='%s'\n" % value)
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
        for name in ("a.yaml", "a.properties", "a.toml", "a.ini"):
            self.bring(name, "# A=1\n", status=1)
        self.bring("a.yaml", "apiVersion: v1\nkind: ConfigMap\n", status=1)
        self.assertEqual(self.stored(), dict(A="1"))
        for name, text in (("a.yaml", "{}"), ("a.env", "# A=1\n")):
            self.bring("a.env", "A=1")
            self.bring(name, text)
            self.assertEqual(self.stored(), {})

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
