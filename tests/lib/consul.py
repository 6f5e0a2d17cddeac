"""A server with the Consul API turned on."""
from lib.node import Node, free_port


def consul_node(**more):
    node = Node(**more)
    node.consul_port = free_port()
    node.consul = "http://127.0.0.1:%d/v1/" % node.consul_port
    node.args += ["--listen-consul", "127.0.0.1:%d" % node.consul_port]
    return node
