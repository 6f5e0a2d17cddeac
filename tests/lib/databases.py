"""Real databases on loopback that ask for passwords. As a context manager, each runs.

`url` has no login; ADMIN and ADMIN_PASSWORD may manage accounts, but are not a superuser.
stop() or kill(), and then start(), restart a database with its data."""
import glob
import os
import pathlib
import shutil
import signal
import subprocess

import psycopg2

from lib import sink_targets
from lib.node import ROOT, wait_until

ADMIN, ADMIN_PASSWORD = "manager", "manager-Secret-1"
# Where tools/clients.sh installs the servers and plugins that `make conformance` needs.
SERVERS = os.environ.get("CONFMAN_DATABASES", ROOT + "/build/clients")


class Session:
    """An open connection of the database's own client, which exits at its first error."""

    def __init__(self, command: list[str], **variables: str) -> None:
        self.process = subprocess.Popen(command, env=os.environ | variables, text=True, bufsize=1,
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                        stderr=subprocess.DEVNULL)

    def runs(self, text: str) -> bool:
        assert self.process.stdin and self.process.stdout
        if self.process.poll() is not None:
            return False
        self.process.stdin.write(text + ";\nSELECT 'done';\n")
        if "done\n" in iter(self.process.stdout.readline, ""):
            return True
        self.process.wait()
        return False

    def __enter__(self) -> "Session":
        assert self.runs("SELECT 1")
        return self

    def __exit__(self, *unused: object) -> None:
        self.process.kill()
        self.process.communicate()


class Postgres(sink_targets.Postgres):
    """sql() runs as the superuser, who alone needs no password."""
    driver, plugin = "postgres", "postgresql-database-plugin"

    def __init__(self, *args):
        super().__init__("-F", "-c", "hba_file=hba.conf", *args)
        self.is_set_up = False
        with open(self.folder + "/hba.conf", "w") as f:
            f.write("host all postgres 127.0.0.1/32 trust\n"
                    "host all all 127.0.0.1/32 scram-sha-256\n")
        os.chmod(self.folder + "/hba.conf", 0o644)

    @property
    def url(self):
        return "postgres://127.0.0.1:%d/postgres?sslmode=disable" % self.port

    @property
    def vault_url(self):
        return self.url.replace("postgres://", "postgresql://{{username}}:{{password}}@")

    def start(self):
        super().start()
        if not self.is_set_up:
            self.sql(f"CREATE ROLE {ADMIN} LOGIN CREATEROLE PASSWORD %s", ADMIN_PASSWORD)
        self.is_set_up = True

    def stop(self):
        self.process.send_signal(signal.SIGINT)
        self.process.wait()
        self.process = None

    def sql(self, text, *parameters):
        connection = psycopg2.connect(self.url, user="postgres")
        try:
            with connection, connection.cursor() as cursor:
                cursor.execute(text, parameters or None)
                return cursor.fetchall() if cursor.description else None
        finally:
            connection.close()

    def add_account(self, name, password):
        self.sql('CREATE ROLE "%s" LOGIN PASSWORD %%s' % name.replace('"', '""'), password)

    def accounts(self):
        return {name for name, in self.sql("SELECT rolname FROM pg_roles WHERE rolcanlogin")}

    def logs_in(self, user, password):
        """Raises an error if the database is down."""
        try:
            psycopg2.connect(self.url, user=user, password=password).close()
        except psycopg2.OperationalError as e:
            if "password authentication failed" in str(e) or "not permitted to log in" in str(e):
                return False
            raise
        return True

    def session(self, user: str, password: str) -> "Session":
        return Session([self.programs + "psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-U", user,
                        self.url], PGPASSWORD=password)

    def log(self):
        with open(self.folder + "/output", errors="replace") as f:
            return f.read()


class Postgres17(Postgres):
    programs = SERVERS + "/postgresql17/bin/"

    def add_account(self, name, password):
        """Since PostgreSQL 16, CREATEROLE does not cover the roles that others have created."""
        super().add_account(name, password)
        self.sql('GRANT "%s" TO %s WITH ADMIN TRUE, INHERIT FALSE, SET FALSE'
                 % (name.replace('"', '""'), ADMIN))


class MariaDB(sink_targets.Server):
    """Only `make conformance` installs it. sql() runs as root, and returns rows of texts."""
    driver, plugin = "mysql", "mysql-database-plugin"
    program, may_kill = "mariadb", "CONNECTION ADMIN"
    PLUGINS = "--plugin-dir=" + SERVERS + "/mariadb/usr/lib/mysql/plugin"

    @property
    def url(self):
        return "mysql://127.0.0.1:%d/" % self.port

    @property
    def vault_url(self):
        return "{{username}}:{{password}}@tcp(127.0.0.1:%d)/" % self.port

    def install(self, options: list[str]) -> None:
        subprocess.run(["mariadb-install-db", *options, "--innodb-log-file-size=4M",
                        "--skip-test-db", "--auth-root-authentication-method=normal"], check=True,
                       capture_output=True)

    def server(self, options: list[str]) -> list[str]:
        return [shutil.which("mariadbd") or "/usr/sbin/mariadbd", *options,
                "--innodb-log-file-size=4M"]

    def start(self):
        options = ["--no-defaults", "--datadir=" + self.folder + "/data", "--skip-name-resolve",
                   *([] if os.getuid() else ["--user=root"])]
        is_new = not os.path.exists(self.folder + "/data")
        if is_new:
            self.install(options)
        self.spawn([*self.server(options), "--bind-address=127.0.0.1", "--port=%d" % self.port,
                    "--socket=" + self.folder + "/socket", *self.args])
        wait_until(lambda: self.client("root", "", "DO 1").returncode == 0, sink_targets.SECONDS,
                   "the database is ready")
        if is_new:
            self.add_account(ADMIN, ADMIN_PASSWORD)
            self.sql(f"GRANT CREATE USER, SELECT, PROCESS, {self.may_kill} ON *.* TO {ADMIN} "
                     "WITH GRANT OPTION")

    def stop(self):
        self.process.terminate()
        self.process.wait()
        self.process = None

    def command(self, user: str, password: str) -> list[str]:
        return [self.program, "--no-defaults", "-h127.0.0.1", "-P%d" % self.port, "-NBr",
                "--default-character-set=utf8mb4", "--user=" + user, "--password=" + password]

    def client(self, user, password, text):
        return subprocess.run([*self.command(user, password), "-e", text], capture_output=True,
                              text=True)

    def session(self, user: str, password: str) -> Session:
        return Session([*self.command(user, password), "--unbuffered", "--skip-reconnect"])

    def log(self) -> str:
        """The error log, and the logs that --log-bin=log-binary or the like switch on."""
        names = [self.folder + "/output", *glob.glob(self.folder + "/data/log-*")]
        return "".join(pathlib.Path(name).read_text("latin-1") for name in names)

    def sql(self, text):
        done = self.client("root", "", text)
        assert done.returncode == 0, done.stderr
        return [tuple(line.split("\t")) for line in done.stdout.splitlines()]

    def add_account(self, name, password):
        self.sql("CREATE USER `%s` IDENTIFIED BY '%s'" % (name.replace("`", "``"), password))

    def accounts(self):
        return {name for name, in self.sql("SELECT User FROM mysql.user")}

    def logs_in(self, user, password):
        """Raises an error if the database is down."""
        done = self.client(user, password, "DO 1")
        assert done.returncode == 0 or "Access denied" in done.stderr, done.stderr
        return done.returncode == 0


class MySQL(MariaDB):
    program, may_kill = SERVERS + "/mysql/bin/mysql", "CONNECTION_ADMIN"

    def server(self, options: list[str]) -> list[str]:
        return [self.program + "d", *options, "--innodb-redo-log-capacity=8M", "--mysqlx=OFF"]

    def install(self, options: list[str]) -> None:
        first = pathlib.Path(self.folder, "first.sql")
        first.write_text("CREATE USER root@'127.0.0.1';\n"
                         "GRANT ALL ON *.* TO root@'127.0.0.1' WITH GRANT OPTION;\n")
        subprocess.run([*self.server(options), "--initialize-insecure", f"--init-file={first}"],
                       check=True, capture_output=True)
