"""Who reads and changes a schema, which applies in all environments."""
from lib.projects import ProjectTest, add_user


class SchemaAccessTest(ProjectTest):
    def user(self, name, prefix, verb, *environments):
        add_user(self.root, name)
        for environment in environments:
            self.root.post("roles/%s?action=grant" % name,
                           dict(prefix=prefix, environment=environment, verbs=[verb]))
        self.root.put("users/" + name, dict(roles=[name]))
        return self.root.using(token=self.root.login(name))

    def check_answers(self, user, allowed, *question):
        cli = self.node.cli.using(user="root:pw")
        cli.expect(0 if allowed else 1, "auth", "can-i", user, *question)
        who = cli.must("who-can", *question)
        self.assertEqual(user in who, allowed, who)

    def test_a_grant_reads_the_schemas_that_concern_it(self):
        names = {"": True, "pay/": True, "pay/eu/": True, "pay/eu/n": True, "pay/us/": False,
                 "hr/": False}
        for name in names:
            self.root.put("schemas/" + name, {})
        reader = self.user("reader", "pay/eu/", "read", "dev")
        for name, allowed in names.items():
            reader.expect(200 if allowed else 403, "GET", "schemas/" + name)
            self.check_answers("reader", allowed, "read", "confman/schema/" + name, "--kind", "key")
        listed = {item["key"] for item in reader.get("schemas")["items"]}
        self.assertEqual(listed, {name for name, allowed in names.items() if allowed})
        for verb in "write", "put", "admin", "override":
            other = self.user(verb, "pay/eu/", verb, "dev")
            other.expect(403, "GET", "schemas/hr/")
            other.expect(403 if verb == "override" else 200, "GET", "schemas/pay/eu/n")

    def test_an_administrator_needs_all_environments(self):
        self.root.put("schemas/ads/n", dict(type="number"))
        partial = self.user("partial", "ads/", "admin", "dev")
        self.assertIn("needs the verb admin", partial.expect(403, "DELETE", "schemas/ads/n").text)
        partial.expect(403, "PUT", "schemas/ads/n", {})
        change = dict(kind="schema", key="ads/", value={})
        partial.expect(403, "POST", "txn", dict(changes=[change]))
        etcd = self.node.etcd.using(token=self.root.login("partial"))
        self.assertIsNotNone(etcd.refusal("DeleteRange", key=b"confman/schema/ads/n"))
        self.check_answers("partial", False, "admin", "ads/n", "-e", "dev")
        whole = self.user("whole", "ads/", "admin", "default", "dev", "staging", "prod")
        self.check_answers("whole", True, "admin", "ads/n", "-e", "dev")
        whole.delete("schemas/ads/n")
