"""A server with the Consul API turned on."""
from lib.node import Node, free_port


def listen_consul(node):
    node.consul_port = free_port()
    node.consul = "http://127.0.0.1:%d/v1/" % node.consul_port
    node.args += ["--listen-consul", "127.0.0.1:%d" % node.consul_port]


def consul_node(**more):
    node = Node(**more)
    listen_consul(node)
    return node
