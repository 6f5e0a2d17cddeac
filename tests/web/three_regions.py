"""Three regions that have had conflicts and forced moves of homes, for regions_test.js."""
import contextlib

from lib.regions import Federation


@contextlib.contextmanager
def three_regions():
    """Yields the address of the page in "us"."""
    with Federation(eu=1, us=1, ap=1) as federation:
        eu, us, ap = federation.join()
        eu.cli("region", "share", "carts/", "replicated")
        ap.cli("region", "share", "stock/", "home")
        federation.settle()
        with federation.without(ap):
            for region, cart, items in ((ap, 88121, 2), (us, 88121, 3), (eu, 90034, 5),
                                        (ap, 90034, 4)):
                region.do("PUT", "keys/carts/c-%d" % cart, "%d items" % items)
            for count in 7, 6:
                ap.do("PUT", "keys/stock/lamp", "%d left" % count)
            us.cli("region", "home", "stock/", "us", "--force")
            us.do("PUT", "keys/stock/lamp", "9 left")
        with federation.without(eu):
            eu.cli("secret", "put", "db", "password=of eu")
            us.cli("region", "home", "confman/", "us", "--force")
            us.cli("secret", "put", "db", "password=of us")
        us.cli("region", "home", "confman/", "eu")
        for a, b, ms in ((eu, us, 40), (eu, ap, 75), (us, ap, 90)):
            federation.proxy.tell("delay", a.door.number, b.door.number, ms)
            federation.proxy.tell("delay", b.door.number, a.door.number, ms)
        yield us.door.url
