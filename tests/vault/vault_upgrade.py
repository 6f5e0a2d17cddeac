"""Vault's clients through a rolling upgrade from cluster version 7: vault_upgrade.py [OLD_BINARY].

Tokens, AppRoles, secrets and ciphertexts that any member made work at every member at each step,
and what a member of version 7 could not read is refused until the version rises. The cluster is
held at 7 until all are restarted, so OLD_BINARY may be any later release. Its default is the
program under test.
"""
import os
import sys

from lib.cluster import Cluster
from lib.node import confman_bin, free_port, wait_until
from lib.seal import make_key
from lib.vault_servers import Client

HOLD = ["--hold-level", "7"]
NEW_THINGS = (("sys/policy/p", dict(policy='path "secret/*" { policy = "read" }')),
              ("sys/mounts/old", dict(type="kv")), ("transit/keys/ed", dict(type="ed25519")),
              ("auth/token/create", dict(num_uses=1)), ("auth/approle/role/p", dict(policies="p")))


def make(door, name):
    """Returns a function that uses all of it at some member."""
    role = door.approle("root", secret_id_num_uses=100, token_ttl="1h")
    child = Client(door.port).login("approle/login", **role).login("token/create", ttl="1h")
    door.write("sys/mounts/" + name, type="kv-v2")
    door.write(name + "/data/a", data=dict(k=name))
    sealed = door.write("transit/encrypt/k", plaintext="bQ==", associated_data="YQ==")["ciphertext"]
    door.write("transit/keys/k/rotate")

    def use(port):
        for client in (Client(port, child.token), Client(port).login("approle/login", **role)):
            client.write("auth/token/renew-self")
            assert client.read(name + "/data/a")["data"] == dict(k=name)
            assert client.write("transit/decrypt/k", ciphertext=sealed,
                                associated_data="YQ==")["plaintext"] == "bQ=="
    return use


def restart(member):
    member.stop()
    member.start().wait_ready()


def release_hold(members):
    for m in members:
        del m.args[-len(HOLD):]
        restart(m)


def upgrade(cluster, ports, new):
    members = list(cluster.members.values())
    native = Client(members[0].port)
    native.write("users/root", roles=["root"])
    native.must("POST", "users/root?action=password", dict(password="pw"))
    native.must("POST", "/v3/auth/enable", {})
    root = Client(ports[0]).login("userpass/login/root", password="pw")
    made = [make(root, "before")]
    os.environ["CONFMAN_BIN"] = new
    for m in [*members, None]:
        last = m is None
        if last:
            release_hold(members)
            wait_until(lambda: root.ask("PUT", *NEW_THINGS[0])[0] == 204, 60, "the level rises")
        else:
            restart(m)
        for request in NEW_THINGS:
            status, answer = root.ask("PUT", *request)
            assert status < 300 if last else status == 503, (request, answer)
        made += [make(Client(port, root.token), "m%d-%d" % (len(made), port)) for port in ports]
        for use in made:
            for port in ports:
                use(port)
    for port in ports * 10:     # no member lags behind a token's start or end
        client = Client(port, root.login("token/create", policies="p").token)
        assert client.status("secret/config") == 200
        root.write("auth/token/revoke", token=client.token)
        assert client.status("secret/config") == 403


def main():
    new = confman_bin()
    if len(sys.argv) > 1:
        os.environ["CONFMAN_BIN"] = os.path.abspath(sys.argv[1])
    cluster = Cluster(3)
    key, ports = make_key(cluster.members[1].folder), [free_port() for _ in range(3)]
    for m, port in zip(cluster.members.values(), ports):
        m.args += ["--seal-key-file", key, "--vault-listen", "127.0.0.1:%d" % port, *HOLD]
    with cluster:
        upgrade(cluster, ports, new)
    print("1 passed, 0 failed")


if __name__ == "__main__":
    main()
