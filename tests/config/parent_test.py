"""An environment cannot lose the ancestor whose values its configs refer to."""
from lib.projects import ProjectTest


class ParentTest(ProjectTest):
    def environments(self, name):
        """Returns an environment whose child refers to what both inherit, and that child."""
        self.root.put("environments/" + name, dict(parent="default"))
        self.root.put(f"environments/{name}-eu", dict(parent=name))
        self.root.set_config(name + "/host", "db", "default")
        self.root.set_config(name + "/url", "pg://${%s/host}" % name, name + "-eu")
        return name, name + "-eu"

    def test_a_new_parent_must_have_the_referenced_values(self):
        name, child = self.environments("moved")
        self.root.put("environments/other", {})
        for parent in (None, "other"):
            problem = self.root.expect(409, "PUT", "environments/" + name, dict(parent=parent)).json
            self.assertEqual([(problem["code"], e["environment"], e["key"])
                              for e in problem["errors"]], [("referred", child, "moved/url")])
        self.refused(409, "referred", self.root, "DELETE", "environments/" + child)
        self.root.set_config("moved/host", "other-db", "other")
        self.root.put("environments/" + name, dict(parent="other"))
        url = self.root.get(f"config/moved/url?environment={child}&resolve=true")
        self.assertEqual(url["value"], "pg://other-db")

    def test_force_and_an_already_broken_config(self):
        name, child = self.environments("forced")
        cli = self.node.cli.using(user="root:pw")
        refused = cli.expect(1, "environment", "set", name, "--parent", "")
        self.assertIn("forced/url", refused.output)
        cli.must("environment", "set", name, "--parent", "", "--force")
        cli.must("environment", "set", child, "--parent", "")
