"""Health of services through what happens to members: health.py [--seconds S] [--plan P,...].

Instances that members check by HTTP and by TCP, and others that send heartbeats, while all three
members are restarted in turn, leaders are killed every 10 s, and a member is frozen for 30 s.
Who is well must be in every answer all the time; who dies must be out of all of them within its
rule; and registrations go on.
"""
import argparse
import http.server
import json
import random
import socketserver
import threading
import time
import urllib.error
import urllib.request

from lib.cluster import Cluster
from lib.node import wait_until

EACH = 8                    # instances of each kind
TTL, BEAT_SECONDS = 3, 0.7
INTERVAL, FAILURES = 1, 3
TAKE_OVER = 5               # checks of a leader that is gone are made again after that
SLOW = 2                    # this machine is shared
RULE = {"http": INTERVAL * (FAILURES + 1) + TAKE_OVER + SLOW,
        "beat": 2 * TTL + TAKE_OVER + SLOW}
DYING_EVERY = 8
KILL_EVERY = 10


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *words):
        pass


class Program(socketserver.ThreadingMixIn, http.server.HTTPServer):
    """An instance that is asked."""

    daemon_threads, request_queue_size = True, 128

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def die(self):
        self.shutdown()
        self.server_close()


def ask(member, path, body=None, seconds=1.0):
    """The answer as JSON; None: it did not come, or was an error."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(member.url + "/v1/" + path, data,
                                     {"Content-Type": "application/json"})
    try:
        with urllib.request.urlopen(request, timeout=seconds) as answer:
            text = answer.read()
            return json.loads(text) if text else ""
    except (OSError, urllib.error.URLError, ValueError):
        return None


class World:
    def __init__(self, cluster):
        self.cluster, self.over, self.faults = cluster, False, {}
        self.living, self.dead, self.slowest = {}, {}, {"http": 0.0, "beat": 0.0}
        self.registered, self.longest, self.looks = 0, 0.0, 0
        self.lock, self.threads = threading.Lock(), []

    def anywhere(self, path, body, seconds=1.0):
        """Asks one member after the other until one does it."""
        members = list(self.cluster.running())
        random.shuffle(members)
        return next((a for a in (ask(m, path, body, seconds) for m in members) if a is not None),
                    None)

    def register(self, kind, name):
        program = Program()
        port = program.server_address[1]
        body = dict(service="web", id=name, port=port)
        if kind == "http":
            how = {"http": "http://127.0.0.1:%d/" % port} if len(self.living) % 2 else {
                "tcp": "127.0.0.1:%d" % port}
            body["checks"] = [dict(how, interval_s=INTERVAL, failures=FAILURES)]
        else:
            body["ttl_s"] = TTL
        told = wait_until(lambda: self.anywhere("register", body), 20, "a registration is taken")
        with self.lock:
            self.living[name] = (kind, told["instance_id"], program)
        if kind == "beat":
            self.go(lambda: self.beat(name, told["instance_id"]))

    def go(self, work):
        self.threads.append(threading.Thread(target=work, daemon=True))
        self.threads[-1].start()

    def beat(self, name, instance):
        while not self.over and name in self.living:
            self.anywhere("heartbeat", dict(instance_id=instance), 0.5)
            time.sleep(BEAT_SECONDS)

    def die(self, name):
        with self.lock:
            kind, _, program = self.living.pop(name)
            self.dead[name] = (kind, time.monotonic())
        program.die()

    def fault(self, text):
        if text not in self.faults:
            self.faults[text] = time.monotonic()
            print("%8.2f %s" % (time.monotonic() % 10000, text), flush=True)

    def look(self, member):
        with self.lock:
            living, dead = set(self.living), dict(self.dead)
        found = ask(member, "services/web")
        if found is None:
            return
        now, ids = time.monotonic(), {one["id"].rsplit("/", 1)[1] for one in found}
        self.looks += 1
        with self.lock:
            for name in living & set(self.living):
                if name not in ids:
                    self.fault("%s is well, and not in at member %d" % (name, member.number))
        for name, (kind, since) in dead.items():
            if name in ids:
                self.slowest[kind] = max(self.slowest[kind], now - since)
                if now - since > RULE[kind]:
                    self.fault("%s is dead, and in at member %d for too long" % (
                        name, member.number))

    def watch(self, number):
        while not self.over:
            member = self.cluster.members[number]
            if member in self.cluster.running():
                self.look(member)
            time.sleep(0.1)

    def new_ones(self):
        """Registrations of others, one after the other."""
        while not self.over:
            began = time.monotonic()
            body = dict(service="new", id="new-%d" % (self.registered % 20), port=1, ttl_s=0,
                        metadata=dict(n=str(self.registered)))
            while not self.over and self.anywhere("register", body) is None:
                time.sleep(0.05)
            self.longest = max(self.longest, time.monotonic() - began)
            self.registered += 1
            time.sleep(0.2)

    def deaths(self):
        while not self.over:
            time.sleep(DYING_EVERY)
            for kind in "http", "beat":
                mine = [name for name, one in self.living.items() if one[0] == kind]
                if len(mine) > EACH // 2 and not self.over:
                    self.die(random.choice(mine))


def begin(cluster):
    world = World(cluster)
    for i in range(EACH):
        world.register("http", "asked-%d" % i)
        world.register("beat", "beats-%d" % i)
    wait_until(lambda: all(len(ask(m, "services/web") or []) == 2 * EACH
                           for m in cluster.running()), 30, "all are in everywhere")
    for number in cluster.members:
        world.go(lambda number=number: world.watch(number))
    world.go(world.new_ones)
    world.go(world.deaths)
    return world


def roll(cluster, _):
    for member in list(cluster.members.values()):
        member.stop()
        member.start()
        member.wait_ready()
        time.sleep(3)


def kill(cluster, seconds):
    """A leader every 10 s."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        began = time.monotonic()
        leader = cluster.leader()
        leader.kill()
        time.sleep(3)
        leader.start()
        leader.wait_ready()
        time.sleep(max(0.0, KILL_EVERY - (time.monotonic() - began)))


def freeze(cluster, seconds):
    """First one that follows, then the leader."""
    for member in cluster.followers()[0], cluster.leader():
        member.pause()
        time.sleep(seconds)
        member.resume()
        time.sleep(3)


PLANS = {"roll": roll, "kill": kill, "freeze": freeze}


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--seconds", type=float, default=30, help="of killing, and of each freeze")
    parser.add_argument("--plan", default="roll,kill,freeze")
    options = parser.parse_args()
    with Cluster(3, "confman") as cluster:
        cluster.leader()
        world = begin(cluster)
        for plan in options.plan.split(","):
            print("%8.2f %s" % (time.monotonic() % 10000, plan), flush=True)
            PLANS[plan](cluster, options.seconds)
        world.over = True
        for thread in world.threads:
            thread.join(10)
    print("%d looks; %d died, out after %.1f s (asked) and %.1f s (heartbeats) at most; "
          "%d registrations, %.1f s at most" % (
              world.looks, len(world.dead), world.slowest["http"], world.slowest["beat"],
              world.registered, world.longest))
    print("%d passed, %d failed" % (not world.faults, bool(world.faults)))
    raise SystemExit(bool(world.faults))


if __name__ == "__main__":
    main()
