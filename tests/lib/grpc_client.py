"""Clients of the gRPC APIs: node.etcd and node.grpc for single calls, and Service for streams of
confman's own API. etcd_api.Api has etcd's streams."""
import os

import grpc

from lib import etcd_api
from lib.node import ROOT

pb = etcd_api.load(os.path.join(ROOT, "proto", "confman.proto"))
STREAMS = ("Watch",)
SECONDS = 300   # A deadline covers the whole stream, which may stay open for a whole test.
OPTIONS = (("grpc.max_receive_message_length", -1), ("grpc.enable_retries", 0),
           ("grpc.use_local_subchannel_pool", 1), ("grpc.min_reconnect_backoff_ms", 60000))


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


class Unary:
    """Each call has a connection of its own, so that there is nothing to close."""

    def __init__(self, endpoint, metadata=(), seconds=SECONDS):
        self.endpoint, self.metadata, self.seconds = endpoint, metadata, seconds

    def describe(self, method):
        """Returns the method's path, and the classes of its request and its response."""
        raise NotImplementedError

    def using(self, token=None, seconds=None):
        metadata = [("authorization", "Bearer " + token)] if token else self.metadata
        return type(self)(self.endpoint, metadata, seconds or self.seconds)

    def must(self, method, /, **fields):
        """Returns the response, or raises grpc.RpcError."""
        path, request, response = self.describe(method)
        with grpc.insecure_channel(self.endpoint, options=OPTIONS) as channel:
            call = channel.unary_unary(path, request.SerializeToString, response.FromString)
            return call(request(**fields), timeout=self.seconds, metadata=self.metadata)

    def refusal(self, method, /, **fields):
        """Returns the name of the error's code and its message, or None if the call succeeds."""
        try:
            self.must(method, **fields)
        except grpc.RpcError as e:
            return e.code().name, e.details()
        return None


class GrpcClient(Unary):
    """A method is named with its service: must("Configs/Get", key="a")."""

    def describe(self, method):
        service, name = method.split("/")
        m = pb.DESCRIPTOR.services_by_name[service].methods_by_name[name]
        return ("/confman.v1." + method, getattr(pb, m.input_type.name),
                getattr(pb, m.output_type.name))


def as_bytes(text):
    return text.encode() if isinstance(text, str) else text


def put_op(key, value=b"v"):
    """An operation of an etcd transaction."""
    return etcd_api.pb.RequestOp(request_put=etcd_api.pb.PutRequest(key=key, value=value))


class EtcdClient(Unary):
    """The methods are those of etcd_api.METHODS: must("LeaseGrant", TTL=5)."""

    def describe(self, method):
        service, request, response, _ = etcd_api.METHODS[method]
        return ("/%s/%s" % (service if "." in service else "etcdserverpb." + service, method),
                getattr(etcd_api.pb, request), getattr(etcd_api.pb, response))

    def using(self, token=None, seconds=None):
        metadata = [("token", token)] if token else self.metadata
        return EtcdClient(self.endpoint, metadata, seconds or self.seconds)

    def put(self, key, value=b"v", **fields):
        """Returns the revision."""
        return self.must("Put", key=as_bytes(key), value=as_bytes(value), **fields).header.revision

    def get(self, key, **fields):
        """Returns the value as bytes, or None."""
        found = self.must("Range", key=as_bytes(key), **fields).kvs
        return found[0].value if found else None

    def delete(self, key, **fields):
        """Returns the number of deleted keys."""
        return self.must("DeleteRange", key=as_bytes(key), **fields).deleted
