"""A client of confman's own gRPC API."""
import os

from lib.etcd_api import load
from lib.node import ROOT

pb = load(os.path.join(ROOT, "proto", "confman.proto"))
STREAMS = ("Watch",)
SECONDS = 300   # A deadline covers the whole stream, which may stay open for a whole test.


class Service:
    """Its methods by their names, as protoc describes them."""

    def __init__(self, channel, name):
        for m in pb.DESCRIPTOR.services_by_name[name].methods:
            kind = channel.unary_stream if m.name in STREAMS else channel.unary_unary
            call = kind("/confman.v1.%s/%s" % (name, m.name),
                        getattr(pb, m.input_type.name).SerializeToString,
                        getattr(pb, m.output_type.name).FromString)
            setattr(self, m.name, self.named(call, getattr(pb, m.input_type.name)))

    @staticmethod
    def named(call, message):
        return lambda headers=(), **fields: call(message(**fields), timeout=SECONDS,
                                                 metadata=headers)
