"""Servers that sinks write to, each on a port of this machine, read back with its usual client.

content() is {(kind, environment, key): (version, value)}; journal() lists every version of a config
that was written, as (environment, key, version), in the order in which the server has them."""
import base64
import glob
import hmac
import http.server
import json
import os
import shutil
import signal
import subprocess
import tempfile
import threading
import urllib.parse

import confluent_kafka
import psycopg2
import redis

from lib.node import ROOT, confman_bin, free_port, wait_until

PEERS = os.environ.get("CONFMAN_PEERS", os.path.join(ROOT, "build/peers"))
POSTGRES = "/usr/lib/postgresql/15/bin/"
SECONDS = 120


def cli(node, *words, status=0, stdin=None):
    return node.cli.expect(status, *words, stdin=stdin).output


def ask(node, path, body=None, method=None):
    return node.rest.must(method or ("GET" if body is None else "POST"), path, body)


def put(node, key, value, environment="default", **more):
    return node.rest.set_config(urllib.parse.quote(key), value, environment, **more)


def status_of(node, name):
    return next((s for s in ask(node, "/v1/sinks")["items"] if s["name"] == name), {})


def private_file(folder, name, text):
    path = os.path.join(folder, name)
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as f:
        f.write(text + "\n")
    return path


def files_with(folder, marker):
    return subprocess.run(["grep", "-rlaF", marker, folder], capture_output=True,
                          text=True).stdout.split()


def replay(messages):
    content = {}
    for m in messages:
        name = (m["kind"], m["environment"], m["key"])
        content.pop(name, None)
        if not m.get("deleted"):
            content[name] = (m["version"], m["value"])
    return content


def puts(messages):
    return [(m["environment"], m["key"], m["version"]) for m in messages
            if m["kind"] == "config" and not m.get("deleted")]


class Server:
    """A process with a folder; as a context manager it runs."""
    options = ()

    def __init__(self, *args):
        self.folder = tempfile.mkdtemp(prefix="confman-target-")
        self.port, self.process, self.args = free_port(), None, list(args)

    def spawn(self, command):
        with open(os.path.join(self.folder, "output"), "ab") as log:
            self.process = subprocess.Popen(command, cwd=self.folder, stdout=log, stderr=log)

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()
        self.process = None

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *unused):
        self.kill()
        shutil.rmtree(self.folder, ignore_errors=True)


class Runner(Server):
    """confman sink run."""

    def __init__(self, node, name, target, *more):
        super().__init__("sink", "run", name, "--endpoint", node.endpoint, "--to", target.url,
                         *target.options, *more)

    def start(self):
        self.spawn([confman_bin(), *self.args])

    def output(self):
        with open(os.path.join(self.folder, "output")) as f:
            return f.read()

    def stop(self):
        self.process.terminate()
        assert self.process.wait(SECONDS) == 0, self.output()


class Postgres(Server):
    AS_USER = [] if os.getuid() else ["setpriv", "--reuid=postgres", "--regid=postgres",
                                      "--init-groups"]
    programs = POSTGRES

    @property
    def url(self):
        return "postgres://postgres@127.0.0.1:%d/postgres" % self.port

    def start(self):
        if not os.path.exists(self.folder + "/data"):
            if self.AS_USER:
                shutil.chown(self.folder, "postgres")
            subprocess.run([*self.AS_USER, self.programs + "initdb", "-N", "-A", "trust", "-E",
                            "UTF8", "--locale=C", "-U", "postgres", "data"], cwd=self.folder,
                           check=True, capture_output=True)
        self.spawn([*self.AS_USER, self.programs + "postgres", "-D", "data", "-h", "127.0.0.1",
                    "-k", self.folder, "-p", str(self.port), *self.args])
        wait_until(self.ready, SECONDS, "PostgreSQL is ready")

    def ready(self):
        try:
            return self.sql("SELECT 1")
        except psycopg2.OperationalError:
            return False

    def kill(self):
        """An immediate shutdown: its processes quit at once, and it recovers as from a crash."""
        if self.process:
            self.process.send_signal(signal.SIGQUIT)
            self.process.wait()
        self.process = None

    def sql(self, text, *parameters):
        connection = psycopg2.connect(self.url)
        try:
            with connection, connection.cursor() as cursor:
                cursor.execute(text, parameters or None)
                return cursor.fetchall() if cursor.description else None
        finally:
            connection.close()

    def keep_journal(self):
        """A trigger sees repeats, too, which the unique constraint would hide."""
        self.sql("""
            CREATE TABLE journal (n BIGSERIAL, environment TEXT, key TEXT, version INT);
            CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                INSERT INTO journal VALUES (DEFAULT, new.environment, new.key, new.version);
                RETURN new; END $$;
            CREATE TRIGGER note BEFORE INSERT ON configuration_history
                FOR EACH ROW EXECUTE FUNCTION note()""")

    def journal(self):
        return self.sql("SELECT environment, key, version FROM journal ORDER BY n")

    def content(self):
        rows = self.sql("""
            SELECT 'config', environment, key, version, value, value_type FROM configurations
            UNION ALL SELECT 'flag', environment, flag_name, version, definition::text, 'json'
            FROM feature_flags""")
        content = {r[:3]: (r[3], r[4] if r[5] in ("string", "bytes") else json.loads(r[4]))
                   for r in rows}
        assert len(content) == len(rows), "two rows have one name"
        return content


class Redis(Server):
    @property
    def url(self):
        return "redis://127.0.0.1:%d" % self.port

    def command(self):
        return ["redis-server", "--save", "", "--appendonly", "yes",
                "--auto-aof-rewrite-percentage", "0", "--repl-diskless-sync-delay", "0"]

    def start(self):
        self.spawn([*self.command(), "--bind", "127.0.0.1", "--port", str(self.port), *self.args])
        self.client = redis.Redis("127.0.0.1", self.port, decode_responses=True)
        wait_until(self.ready, SECONDS, "Redis is ready")

    def ready(self):
        try:
            return self.client.ping()
        except redis.ConnectionError:
            return False

    def journal(self):
        """Of its append-only file; renewals would look like repeats, so it takes ttl_s=0."""
        self.client.config_set("appendfsync", "always")
        self.client.set("flushed", 1)
        messages = []
        for path in sorted(glob.glob(self.folder + "/appendonlydir/*.incr.aof")):
            with open(path, "rb") as f:
                messages += [json.loads(line) for line in f if line.startswith(b'{"kind"')]
        return puts(messages)

    def content(self):
        keys = self.client.keys("*config:*") + self.client.keys("*flag:*")
        return replay(json.loads(v) for v in self.client.mget(keys) if v and v[0] == "{")


class Kafka(Server):
    """A real broker: see tests/sink/peers.sh."""
    topic = "changes"
    JIT = ["-XX:TieredStopAtLevel=1"]

    @property
    def url(self):
        return "kafka://127.0.0.1:%d/%s" % (self.port, self.topic)

    def start(self):
        java = ["java", "-Xmx512m", "-XX:+UseSerialGC", *self.JIT, "-cp", PEERS + "/kafka/*",
                "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
        if not os.path.exists(self.folder + "/data"):
            controller = "127.0.0.1:%d" % free_port()
            private_file(self.folder, "properties", "\n".join([
                "process.roles=broker,controller", "node.id=1", "log.dirs=data",
                "listeners=PLAINTEXT://127.0.0.1:%d,CONTROLLER://%s" % (self.port, controller),
                "controller.quorum.voters=1@" + controller, "controller.listener.names=CONTROLLER",
                "transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1",
                "transaction.state.log.num.partitions=1", "offsets.topic.replication.factor=1",
                "offsets.topic.num.partitions=1", "log.cleaner.dedupe.buffer.size=4000000",
                "broker.session.timeout.ms=3000", "broker.heartbeat.interval.ms=300"]))
            subprocess.run([*java, "kafka.tools.StorageTool", "format", "-c", "properties", "-t",
                            "Y29uZm1hbi1rYWZrYS0wMQ"], cwd=self.folder, check=True,
                           capture_output=True)
        self.spawn([*java, "kafka.Kafka", "properties"])
        consumer = self.consumer()
        consumer.list_topics(timeout=SECONDS)
        consumer.close()

    def consumer(self):
        return confluent_kafka.Consumer({
            "bootstrap.servers": "127.0.0.1:%d" % self.port, "group.id": "test", "log_level": 0,
            "isolation.level": "read_committed", "enable.partition.eof": True,
            "enable.auto.commit": False, "fetch.wait.max.ms": 10, "reconnect.backoff.max.ms": 300})

    def messages(self):
        consumer, found = self.consumer(), []
        left = set(consumer.list_topics(self.topic, SECONDS).topics[self.topic].partitions)
        consumer.assign([confluent_kafka.TopicPartition(self.topic, p, 0) for p in left])
        while left:
            record = consumer.poll(SECONDS)
            if record.error():
                left.discard(record.partition())
                continue
            name = dict(zip(("kind", "environment", "key"), record.key().decode().split("/", 2)))
            found.append(json.loads(record.value()) if record.value() else dict(name, deleted=True))
            assert name.items() <= found[-1].items()
        consumer.close()
        return found

    def journal(self):
        return puts(self.messages())

    def content(self):
        return replay(self.messages())


class MockKafka(Kafka):
    """The broker that librdkafka brings for tests."""

    def start(self):
        self.owner = confluent_kafka.Producer({"test.mock.num.brokers": 1, "log_level": 0})
        for topic in (self.topic, self.topic + ".position"):
            self.port = self.owner.list_topics(topic, SECONDS).brokers[1].port


class Web(Server):
    """An HTTP server in this process; answer(request, body) gives a status, JSON, and any
    headers as pairs."""

    @property
    def url(self):
        return "http://127.0.0.1:%d" % self.port

    def start(self):
        web = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                size = int(self.headers.get("content-length", 0))
                body = self.rfile.read(size)
                if len(body) == size:
                    status, answer, *headers = web.answer(self, body)
                    self.send_response(status)
                    for header in headers:
                        self.send_header(*header)
                    self.end_headers()
                    self.wfile.write(json.dumps(answer).encode())

            do_POST = do_GET

            def log_message(self, *unused):
                pass

        self.process = http.server.HTTPServer(("127.0.0.1", self.port), Handler)
        threading.Thread(target=self.process.serve_forever, args=(0.02,), daemon=True).start()

    def kill(self):
        if self.process:
            self.process.shutdown()
            self.process.server_close()
        self.process = None


class Receiver(Web):
    """A webhook's receiver, as docs/configs/sinks.md describes one."""

    def __init__(self, keeps_position=True):
        super().__init__()
        self.keeps_position, self.position, self.received, self.state = keeps_position, "", [], []
        self.lose_answers = 0
        self.secret = "whsec_" + base64.b64encode(os.urandom(32)).decode()
        self.options = ("--set", "secret_file=" + private_file(self.folder, "secret", self.secret))

    def signed(self, headers, body):
        text = ("%s.%s." % (headers["webhook-id"], headers["webhook-timestamp"])).encode() + body
        digest = hmac.digest(base64.b64decode(self.secret[6:]), text, "sha256")
        return headers["webhook-signature"] == "v1," + base64.b64encode(digest).decode()

    def answer(self, request, body):
        if not self.signed(request.headers, body):
            return 401, {}
        message = json.loads(body)
        if message["type"] == "position":
            return 200, dict(position=self.position) if self.keeps_position else "ok"
        if self.keeps_position and message["previous"] != self.position:
            return 409, {}
        if message["type"] == "snapshot.begin":
            self.state = []
        self.received += message["changes"]
        self.state += message["changes"]
        self.position = message["position"]
        self.lose_answers -= 1
        return 503 if self.lose_answers >= 0 else 200, {}

    def journal(self):
        return puts(self.received)

    def content(self):
        return replay(self.state)
