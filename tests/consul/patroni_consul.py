"""Debian's Patroni keeps its cluster on the door for Consul's clients; `make conformance` calls it.

Its own class for Consul does what two PostgreSQL servers have it do, without PostgreSQL: one leads,
the other hears when it goes, and follows it.
"""
import threading

from patroni.dcs.consul import Consul

from lib.consul import consul_node

SECONDS = 20


def member(port, name):
    return Consul(dict(host="127.0.0.1:%d" % port, scope="demo", name=name, namespace="/service/",
                       ttl=20, loop_wait=10, retry_timeout=10))


def check(what, got, want=True):
    assert got == want, "%s: %r, not %r" % (what, got, want)


def story(port):
    one, two = member(port, "one"), member(port, "two")
    check("one makes the cluster", one.initialize(create_new=True, sysid="7"))
    check("two comes later", two.initialize(create_new=True, sysid="8"), False)
    for who, role in ((one, "master"), (two, "replica")):
        check("a member", who.touch_member(dict(role=role, state="running", conn_url="postgres://x",
                                                api_url="http://x")))
    check("one leads", one.attempt_to_acquire_leader())
    check("two does not", two.attempt_to_acquire_leader(), False)
    check("one sees itself lead", one.get_cluster().leader.name, "one")
    check("one goes on", one.update_leader(100))
    check("settings", one.set_config_value('{"ttl": 30}'))
    seen = two.get_cluster()
    check("what two sees", (seen.leader.name, sorted(m.name for m in seen.members),
                            seen.config.data, seen.initialize), ("one", ["one", "two"],
                                                                 {"ttl": 30}, "7"))
    two.watch(None, 0)      # after a change of its own it does not wait once
    threading.Timer(0.5, one.delete_leader).start()
    check("two hears that the leader is gone", two.watch(seen.leader.index, SECONDS))
    check("two waited until then", two.get_cluster().leader, None)
    check("two leads", two.attempt_to_acquire_leader())
    check("one sees it", one.get_cluster().leader.name, "two")
    check("all goes", two.delete_cluster())


def main():
    with consul_node() as node:
        story(node.consul_port)
    print("1 passed, 0 failed")


if __name__ == "__main__":
    main()
