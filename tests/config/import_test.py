"""Import and export: JSON, YAML (read by python3-yaml too) and .env (by sh too)."""
import json
import subprocess

import yaml

from lib.config_history import History


class ImportTest(History):
    def bring(self, text, query):
        if isinstance(text, str):
            text = text.encode()
        return self.call("POST", "/v1/import?" + query, "-H", "Content-Type: text/plain",
                         body=text)

    def export(self, query):
        answer = self.call("GET", "/v1/export?" + query)
        self.assertEqual(answer.status, 200, answer)
        return answer

    def test_json(self):
        self.put("j/same", 1.50)
        self.put("j/gone", "x")
        file = '{"same": 1.5, "new": {"a": [1, 2.50]}, "text": "a\\nb", "no": null}'
        query = "format=json&prefix=" + self.name("j/")
        plan = self.done(self.bring(file, query + "&dry_run=true"))
        self.assertEqual(([i["key"][len(self.name("j/")):] for i in plan["items"]],
                          plan["unchanged"]), (["new", "no", "text"], 1))
        done = self.done(self.bring(file, query + "&change_log=a%20file"))
        self.assertEqual((done["changed"], done["change_log"]), (3, "a file"))
        self.assertEqual(self.value("j/new"), dict(a=[1, 2.5]))
        self.assertEqual(self.done(self.bring(file, query))["changed"], 0)
        swept = self.done(self.bring(file, query + "&replace=true"))
        self.assertEqual([(i["change"], i["key"]) for i in swept["items"]],
                         [("removed", self.name("j/gone"))])
        out = self.export(query).body
        self.assertEqual(out, b'{\n  "new": {"a":[1,2.50]},\n  "no": null,\n  "same": 1.5,\n'
                              b'  "text": "a\\nb"\n}\n')
        self.assertEqual(self.done(self.bring(out, query + "&replace=true"))["changed"], 0)

    def test_json_that_looks_like_a_binary_value(self):
        values = {"a": {"$bytes": "YQ=="}, "b": {"$json": {"$bytes": "?"}}, "c": {"$json": 1},
                  "d": {"x": {"$bytes": "YQ=="}}}
        for key, value in values.items():
            self.put("from/" + key, value)
        for form in ("json", "yaml"):
            query = "format=%s&prefix=" % form
            file = self.export(query + self.name("from/")).body
            self.assertEqual(yaml.safe_load(file)["c"], values["c"])
            self.done(self.bring(file, query + self.name(form + "/")))
            self.assertEqual({key: self.value(form + "/" + key) for key in values}, values)

    def test_parts_are_judged_as_a_whole(self):
        """A guard on deletions holds for all parts together; a dry run looks at each."""
        prefix = self.name("w/")
        query = "format=json&prefix=" + prefix
        many = json.dumps({"k%03d" % i: 1 for i in range(200)})
        self.done(self.bring(many, query))
        self.call("PUT", "/v1/guards/" + prefix, body=dict(max_deleted_percent=20))
        self.call("PUT", "/v1/schemas/" + prefix, body=dict(maximum=2))
        for dry in ("", "&dry_run=true"):
            self.problem(self.bring('{"k000": 1}', query + "&replace=true" + dry), 409,
                         "guard_deletes")
        late = json.dumps({"k%03d" % i: 2 if i < 150 else 3 for i in range(200)})
        self.problem(self.bring(late, query + "&dry_run=true"), 422, "schema_violated")
        self.assertEqual(self.value("w/k000"), 1)

    def test_yaml(self):
        file = ("# a comment\napp:\n  timeout: 30\n  name: 'x y'\n  hosts: [a, b]\n"
                "  text: |\n    one\n    two\n  key: !!binary //4=\nenabled: yes\nratio: .5\n")
        query = "format=yaml&prefix=" + self.name()
        self.assertEqual(self.done(self.bring(file, query + "&nested=true"))["changed"], 7)
        self.assertEqual((self.value("app/timeout"), self.value("app/hosts"),
                          self.value("app/text"), self.value("enabled"), self.value("ratio")),
                         (30, ["a", "b"], "one\ntwo\n", "yes", 0.5))
        out = self.export(query)
        self.assertEqual(out.headers["content-type"], "application/yaml")
        self.assertEqual(yaml.safe_load(out.body), {
            "app/timeout": 30, "app/name": "x y", "app/hosts": ["a", "b"],
            "app/text": "one\ntwo\n", "app/key": b"\xff\xfe", "enabled": "yes", "ratio": 0.5})
        self.assertIn(b"app/hosts:\n  - \"a\"\n  - \"b\"\n", out.body)
        self.assertEqual(self.done(self.bring(out.body, query + "&replace=true"))["changed"], 0)
        told = self.problem(self.bring("a: [1\nb: 2", query), 400, "body_not_json")
        self.assertIn("line 2", told["detail"])
        self.assertIn("alias", self.problem(self.bring("a: &x 1\nb: *y", query), 400)["detail"])
        self.problem(self.bring("a: 1\na: 2\n", query), 400)
        self.problem(self.bring("- 1\n", query), 400)

    def test_env(self):
        self.put("e/PORT", 80)
        file = "# for the shell\nexport HOST=\"a \\\"b\\\" $c\\n\"\nPORT=8080 # not 80\nEMPTY=\n"
        file = file.replace("$c", "\\$c")
        query = "format=env&prefix=" + self.name("e/")
        self.assertEqual(self.done(self.bring(file, query))["changed"], 3)
        # What was a number stays one.
        self.assertEqual((self.value("e/PORT"), self.value("e/HOST"), self.value("e/EMPTY")),
                         (8080, 'a "b" $c\n', ""))
        out = self.export(query).body.decode()
        told = subprocess.run(["sh", "-c", out + 'printf "%s" "$HOST$PORT"'],
                              capture_output=True, text=True, check=True).stdout
        self.assertEqual(told, 'a "b" $c\n8080')
        self.assertEqual(self.done(self.bring(out, query))["changed"], 0)
        self.assertIn("line 2", self.problem(self.bring("A=1\nB\n", query), 400)["detail"])
        self.put("e/port?force=true", 1)
        self.problem(self.call("GET", "/v1/export?" + query), 409, "conflict")

    def test_env_for_sh(self):
        """Whatever a value has in it: sh reads it, runs nothing of it, and it comes back."""
        values = {"A": "pay `echo RUN` $(echo RUN) now", "B": "line 1\nline 2\\n",
                  "C": "it's \"$5\"",
                  "D": "C:\\dir\\", "E": "", "F": "#ff8800", "G": " a # b ", "H": "!x ~ * \r\t",
                  "I": "'", "J": "http://x/?a=b&c", "K": "$HOME"}
        for name, value in values.items():
            self.put("s/" + name, value)
        query = "format=env&prefix=" + self.name("s/")
        out = self.export(query).body.decode()
        for name, value in values.items():
            told = subprocess.run(["sh", "-c", out + 'printf %%s "$%s"' % name],
                                  capture_output=True, check=True).stdout.decode()
            self.assertEqual(told, value)
        self.assertIn("\nJ='http", out)
        self.assertEqual(self.done(self.bring(out, query + "&replace=true"))["changed"], 0)

    def test_env_references(self):
        """As sh has them in the file; what it does not know is a config's."""
        self.put("r/db", "host")
        file = ("NAME='My shop'\nFROM=\"${NAME} <$NAME>\"\nTEXT='${NAME}'\nOF=${%s}\n"
                % self.name("r/db"))
        query = "format=env&prefix=" + self.name("r/")
        self.done(self.bring(file, query))
        seen = {name: self.call("GET", self.config("r/" + name) + "?resolve=true").json["value"]
                for name in ("FROM", "TEXT", "OF")}
        self.assertEqual(seen, {"FROM": "My shop <My shop>", "TEXT": "${NAME}", "OF": "host"})
        self.assertIn(b" TEXT\nTEXT='${NAME}'\n", self.export(query).body)
        self.assertIn(b"\nOF=host\n", self.export(query).body)
        told = self.problem(self.bring("A=1\nB=${no/where}\n", query), 422)
        self.assertEqual(told["errors"][0]["key"], self.name("r/B"))

    def test_as_people_save_them(self):
        """Byte order marks, UTF-16, ends of lines; a code page is refused with its line."""
        files = {"env": "A=1\nB='x\ny'\nC=Z\u00fcrich\n",
                 "json": '{"A": 1,\n"B": "x\\ny",\n"C": "Z\u00fcrich"}\n',
                 "yaml": 'A: 1\nB: "x\\ny"\nC: Z\u00fcrich\n'}
        for form, file in files.items():
            query = "force=true&format=%s&prefix=%s" % (form, self.name("p/"))
            for data in (file.encode(), file.encode("utf-8-sig"), file.encode("utf-16"),
                         b"\xfe\xff" + file.encode("utf-16-be"),
                         file.replace("\n", "\r\n").encode(), file.replace("\n", "\r").encode()):
                self.call("DELETE", self.config("p/C"))
                self.done(self.bring(data, query))
                self.assertEqual((str(self.value("p/A")), self.value("p/B"), self.value("p/C")),
                                 ("1", "x\ny", "Z\u00fcrich"))
            told = self.problem(self.bring(file.encode("latin-1"), query), 400)["detail"]
            self.assertRegex(told, "line [34], column [0-9]+: .*UTF-8")

    def test_yaml_unprintable(self):
        """Each character that YAML has no place for comes back; others read it as well."""
        text = "".join(map(chr, (0x85, 0x92, 0x2028, 0x2029, 0xfeff, 0x7f, 0xa0, 0xfffe, 0x1f600)))
        self.put("y/text", text)
        self.put("y/tree", {"a" + text: [text]})
        query = "format=yaml&prefix=" + self.name("y/")
        out = self.export(query).body
        self.assertEqual(yaml.safe_load(out), {"text": text, "tree": {"a" + text: [text]}})
        self.assertEqual(self.done(self.bring(out, query + "&replace=true"))["changed"], 0)

    def test_names_in_errors(self):
        query = "prefix=%s&format=" % self.name("n/")
        twice = self.bring("apple: 1\nzebra: 2\nzebra: 3\n", query + "yaml")
        self.assertIn("twice: zebra", self.problem(twice, 400)["detail"])
        twice = self.bring('{"apple": 1,\n"zebra": 2,\n"zebra": 3}', query + "json")
        self.assertIn("line 3, column 12: ", self.problem(twice, 400)["detail"])
        self.assertIn("backslash", self.problem(self.bring('a: "^\\d+$"', query + "yaml"),
                                                400)["detail"])

    def test_inherited(self):
        self.put("i/a", 1)
        self.call("PUT", "/v1/environments/child", body=dict(parent="default"))
        self.call("PUT", self.config("i/b") + "?environment=child", body=dict(value=2))
        query = "format=json&environment=child&prefix=" + self.name("i/")
        self.assertEqual(self.export(query).json, dict(b=2))
        self.assertEqual(self.export(query + "&own=false").json, dict(a=1, b=2))

    def test_more_than_a_transaction(self):
        file = "".join("k%03d: %d\n" % (i, i) for i in range(300))
        query = "format=yaml&prefix=" + self.name("m/")
        self.assertEqual(len(self.done(self.bring(file, query + "&dry_run=true"))["items"]), 300)
        self.assertEqual(self.done(self.bring(file, query))["changed"], 300)
        self.assertEqual(self.done(self.bring(file, query))["changed"], 0)
        self.assertEqual(len(self.export(query).body.splitlines()), 300)

    def test_refused(self):
        for query in ("", "format=docx", "format=json&unknown=1", "format=json&environment=a/b",
                      "format=json&replace=maybe", "format=json&prefix=" + "k" * 257):
            self.problem(self.bring("{}", query), 400)
        for text in ("", "7", "{", '{"a": 1, "a": 2}', '{"": 1}', '{"a": {"$bytes": "?"}}'):
            self.problem(self.bring(text, "format=json"), 400)
        for query in ("", "format=x", "format=json&revision=x", "format=json&own=maybe"):
            self.problem(self.call("GET", "/v1/export?" + query), 400)
        self.problem(self.call("GET", "/v1/export?format=json&revision=999999999"), 400)


del History
