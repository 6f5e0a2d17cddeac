"""Users, roles and callers for tests of etcd's authentication."""
import contextlib

import grpc

from lib.etcd_api import pb

SECONDS = 60
PASSWORD = "pass word/\u00e4"
NOBODY, DENIED, OK = "unknown", "denied", "ok"
KINDS = {"unary": "unary_unary", "stream": "unary_stream", "both": "stream_stream"}
REFUSALS = (("user name is empty", NOBODY), ("permission denied", DENIED),
            ("invalid auth token", "token"), ("revision of auth store is old", "old"))


def outcome(error):
    """What a refused call was refused for; OK: not for who asked."""
    if error.code() == grpc.StatusCode.UNIMPLEMENTED:
        return "not built"
    return next((name for words, name in REFUSALS if words in (error.details() or "")), OK)


class Caller:
    """Messages as bytes in both directions: also of services that our .proto does not have."""

    def __init__(self, endpoint):
        self.channel = grpc.insecure_channel(endpoint, options=[
            ("grpc.enable_retries", 0), ("grpc.use_local_subchannel_pool", 1)])

    def call(self, path, kind="unary"):
        return getattr(self.channel, KINDS[kind])(path, lambda m: m, lambda m: m)

    def auth(self, method, request, token=None):
        """A call of the service Auth, with its own messages."""
        answer = self.call("/etcdserverpb.Auth/" + method)(
            request.SerializeToString(), timeout=SECONDS, metadata=proof(token))
        name = method if method.startswith("Auth") else "Auth" + method
        return getattr(pb, name + "Response").FromString(answer)

    def login(self, user):
        return self.auth("Authenticate", pb.AuthenticateRequest(name=user, password=PASSWORD)).token


def proof(token):
    return [("token", token)] if token else []


READ_WRITE = pb.Permission(permType=2, key=b"m/", range_end=b"m0")


class Users:
    """root; right may m/; wrong may n/; admin has root's role. All with the same password."""

    def __init__(self, endpoint):
        self.led = set()
        self.caller = c = Caller(endpoint)
        for user in ("root", "right", "wrong", "admin"):
            c.auth("UserAdd", pb.AuthUserAddRequest(name=user, password=PASSWORD))
        for role in ("root", "right", "wrong"):
            c.auth("RoleAdd", pb.AuthRoleAddRequest(name=role))
        for user, role in (("root", "root"), ("admin", "root"), ("right", "right"),
                           ("wrong", "wrong")):
            c.auth("UserGrantRole", pb.AuthUserGrantRoleRequest(user=user, role=role))
        c.auth("RoleGrantPermission",
               pb.AuthRoleGrantPermissionRequest(name="right", perm=READ_WRITE))
        c.auth("RoleGrantPermission", pb.AuthRoleGrantPermissionRequest(
            name="wrong", perm=pb.Permission(permType=2, key=b"n/", range_end=b"n0")))
        self.enable()

    def enable(self):
        self.caller.auth("AuthEnable", pb.AuthEnableRequest())
        self.tokens = {u: self.caller.login(u) for u in ("root", "right", "wrong", "admin")}

    @contextlib.contextmanager
    def taken(self, user):
        """The user has lost what it may."""
        root = self.tokens["root"]
        role = "root" if user == "admin" else "right"
        self.caller.auth("UserRevokeRole", pb.AuthUserRevokeRoleRequest(name=user, role=role), root)
        yield
        self.caller.auth("UserGrantRole", pb.AuthUserGrantRoleRequest(user=user, role=role), root)
