"""DNS in a cluster that `confman init` has set up."""
import pytest

from lib.dns_client import HOST, addresses, ask, free_both
from lib.machines import Site
from lib.node import target

pytestmark = pytest.mark.skipif(target() != "confman", reason="only for confman")


def test_dns_needs_only_an_address() -> None:
    port = free_both()
    with Site() as site:
        machine = site.machine("a")
        machine.init()
        machine.start("--listen-dns", "%s:%d" % (HOST, port))
        machine.root("service", "register", "web", "10.0.0.5:80")
        machine.root("service", "register", "web", "10.0.0.6:80", "--ns", "dev")
        assert addresses(ask(port, "web.svc")) == ["10.0.0.5"]
        assert not addresses(ask(port, "web.dev.ns.svc"))
