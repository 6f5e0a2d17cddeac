"""A partial body is refused, and so is a compressed one that the server would have to parse."""
import gzip

from lib.node import Node, confman_only
from lib.web import curl


@confman_only
def test_content_range_is_refused():
    with Node() as node:
        url = node.url + "/v1/keys/a"
        curl(url, "-X", "PUT", body=b"abc")
        assert curl(url, "-X", "PUT", "-H", "Content-Range: bytes 1-1/3", body=b"x").status == 400
        assert curl(url).body == b"abc"


@confman_only
def test_a_compressed_body_is_refused():
    with Node() as node:
        put = node.url + "/v1/config/b", "-X", "PUT", "-H", "Content-Type: application/json", "-H"
        answer = curl(*put, "Content-Encoding: GZIP", body=gzip.compress(b'{"value": 1}'))
        assert answer.status == 415 and b"Content-Encoding" in answer.body
        assert curl(*put, "Content-Encoding: UTF-8", body=b'{"value": 1}').status == 201
        assert curl(*put, "Content-Encoding: gzip", body=b'{"value": 2}').status == 200


@confman_only
def test_a_plain_key_stores_compressed_bytes_as_they_are():
    with Node() as node:
        url, value = node.url + "/v1/keys/a", gzip.compress(b"abc")
        assert curl(url, "-X", "PUT", "-H", "Content-Encoding: gzip", body=value).status == 201
        assert curl(url).body == value
