"""The clients that every Node and Member has, one for each protocol. They have no credential until
using() gives them one, and hold no connection."""
from lib.http_client import ConsulClient, EurekaClient, RestClient, VaultClient


class NodeClients:
    """Some clients are imported on first use, since their modules import lib.node."""

    def address_of(self, flag):
        """The address that the node's arguments give for this flag."""
        addresses = [value for word, value in zip(self.args, self.args[1:]) if word == flag]
        assert addresses, "the node has no " + flag
        return addresses[-1]

    def add_environments(self, *names, rest=None):
        """Creates environments without a parent. With authentication, `rest` is root's client."""
        for name in names:
            (rest or self.rest).put("environments/" + name, {})

    @property
    def rest(self):
        return RestClient(self.url, self.cert)

    @property
    def eureka(self):
        return EurekaClient(self.url, self.cert)

    @property
    def consul_api(self):
        return ConsulClient(self.address_of("--listen-consul"), self.cert)

    @property
    def vault_api(self):
        return VaultClient(self.address_of("--vault-listen"), self.cert)

    @property
    def etcd(self):
        from lib.grpc_client import EtcdClient
        return EtcdClient(self.endpoint)

    @property
    def grpc(self):
        from lib.grpc_client import GrpcClient
        return GrpcClient(self.endpoint)

    @property
    def resolver(self):
        from lib.dns_client import DnsClient
        return DnsClient(int(self.address_of("--listen-dns").rsplit(":", 1)[1]))

    @property
    def cli(self):
        from lib.command import Cli
        return Cli(self)
