"""A server with the Vault API turned on."""
from lib.node import Node, free_port
from lib.seal import make_key


def vault_node(seal=True, **more):
    node = Node(**more)
    node.vault_port = free_port()
    node.vault = "http://127.0.0.1:%d" % node.vault_port
    node.args += ["--vault-listen", "127.0.0.1:%d" % node.vault_port]
    if seal:
        node.key_file = make_key(node.folder)
        node.args += ["--seal-key-file", node.key_file]
    return node
