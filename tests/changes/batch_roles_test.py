"""A batch needs only the permissions on the configs that it changes."""
from lib.rest import Rest

PASSWORD = "long enough"


class BatchRolesTest(Rest):
    args = ("--bcrypt-cost", "4")

    def test_a_narrow_role_imports_and_undoes(self):
        self.call("PUT", "/v1/roles/ann", body=dict(grants=[
            dict(environment="default", prefix="app/", verbs=["write"])]))
        for name in ("root", "ann"):
            self.call("PUT", "/v1/users/" + name, body=dict(roles=[name]))
            self.call("POST", f"/v1/users/{name}?action=password", body=dict(password=PASSWORD))
        self.assertEqual(self.call("POST", "/v3/auth/enable", body={}).status, 200)
        ann = ("-u", "ann:" + PASSWORD)
        values = {f"k{n}": n for n in range(130)}
        values.update(k0="${app/k98}", k99="${app/k1}")
        self.problem(self.call("POST", "/v1/import?format=json&prefix=x/", *ann, body=values), 403)
        done = self.call("POST", "/v1/import?format=json&prefix=app/", *ann, body=values)
        self.assertEqual((done.status, done.json.get("changed")), (200, 130), done)
        undone = self.call("POST", "/v1/rollback", *ann, body=dict(batch=done.json["batch"]))
        self.assertEqual((undone.status, undone.json.get("changed")), (200, 130), undone)
        self.assertEqual(self.call("GET", "/v1/config?prefix=app/", *ann).json["items"], [])
