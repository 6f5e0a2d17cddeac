"""The server's CPU time for an application's read and for adding a member, with 300 projects of 20
members beside 30 such projects. The two servers take turns. CONFMAN_BIN names the server."""
import contextlib
import statistics

from lib.node import Node
from lib.pipelined import pipelined
from lib.projects import enable_auth

MEMBERS, ROUNDS = 20, 9


def cpu_us(node, requests):
    """Returns the time of the core thread for each request."""
    def used_ns():
        with open("/proc/%d/schedstat" % node.process.pid, encoding="ascii") as f:
            return int(f.read().split()[0])
    before = used_ns()
    for at in range(0, len(requests), 100):
        answers = pipelined(node, *requests[at:at + 100])
        assert all(status < 300 for status, _ in answers), answers
    return (used_ns() - before) / 1000 / len(requests)


def bearer(token):
    return {"Authorization": "Bearer " + token}


class Site:
    def __init__(self, node, projects):
        self.node, self.names = node, ["team-%d" % i for i in range(projects)]
        self.keys = {}
        for name in self.names:
            path, users = "/v1/projects/" + name, ["%s-%d" % (name, i) for i in range(MEMBERS)]
            cpu_us(node, [("PUT", "/v1/users/" + user, dict(roles=[])) for user in users]
                   + [("PUT", path, dict(owner=users[0])),
                      ("PUT", "/v1/config/%s/workers?environment=default" % name, dict(value=8)),
                      ("PUT", path, dict(review=["prod"]))]
                   + [("POST", path + "/members", dict(user=user, role="developer"))
                      for user in users[1:]])
            self.keys[name] = node.rest.post(path + "/keys", dict(environment="prod"))["key"]
        owner = self.names[0] + "-0"
        node.rest.post("users/%s?action=password" % owner, dict(password="pw"))
        self.owner = enable_auth(node).login(owner)

    def read(self):
        """Every application reads an inherited config."""
        names = self.names * (6000 // len(self.names))
        return cpu_us(self.node, [("GET", "/v1/config/%s/workers?environment=prod" % name, {},
                                   bearer(self.keys[name])) for name in sorted(names)])

    def add_member(self):
        path = "/v1/projects/%s/members" % self.names[0]
        users = ["%s-%d" % (name, i) for name in self.names[1:11] for i in range(MEMBERS)]
        used = cpu_us(self.node, [("POST", path, dict(user=user, role="viewer"), bearer(self.owner))
                                  for user in users])
        cpu_us(self.node, [("DELETE", path + "?user=" + user, {}, bearer(self.owner))
                           for user in users])
        return used


def main():
    with contextlib.ExitStack() as stack:
        sites = [Site(stack.enter_context(Node()), projects) for projects in (30, 300)]
        for work in Site.read, Site.add_member:
            rounds = [[work(site) for site in sites] for _ in range(ROUNDS)]
            few, many = map(statistics.median, zip(*rounds))
            print("%s: %.1f us with 30 projects, %.1f us with 300: %.2f times"
                  % (work.__name__, few, many, many / few))


if __name__ == "__main__":
    main()
