"""A watch message may exceed the limit for writes."""
import contextlib
import unittest

import grpc

from lib.etcd_api import pb
from lib.node import Node, confman_only


@confman_only
class WatchMessageSizeTest(unittest.TestCase):
    def test_large_message_without_a_request_is_skipped(self):
        unknown_field = b"\x7a\x80\x10" + bytes(2048)
        create = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k"))
        with Node(args=["--request-bytes-max", "1024"]) as node:
            with contextlib.closing(grpc.insecure_channel(node.endpoint)) as channel:
                watch = channel.stream_stream("/etcdserverpb.Watch/Watch",
                                              response_deserializer=pb.WatchResponse.FromString)
                answers = watch(iter([unknown_field, create.SerializeToString()]), timeout=90)
                self.assertTrue(next(answers).created)
