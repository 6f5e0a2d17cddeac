"""A PUT of a part of a value is refused instead of replacing all of it."""
from lib.node import Node, confman_only
from lib.web import curl


@confman_only
def test_content_range_is_refused():
    with Node() as node:
        url = node.url + "/v1/keys/a"
        curl(url, "-X", "PUT", body=b"abc")
        assert curl(url, "-X", "PUT", "-H", "Content-Range: bytes 1-1/3", body=b"x").status == 400
        assert curl(url).body == b"abc"
