"""Flattens a response of any protocol into {path: value}, so that two can be compared by field."""
import collections
import json
import re
from xml.etree import ElementTree

from google.protobuf import empty_pb2, json_format, message, unknown_fields

from lib import routes
from lib.etcd_api import pb
from lib.route_client import GRPC_PROTOCOLS


def decode_protobuf(data):
    """Decodes without a schema, so the fields are named by their numbers."""
    try:
        fields = unknown_fields.UnknownFieldSet(empty_pb2.Empty.FromString(data))
    except message.DecodeError:
        return data.decode("latin-1")
    found = collections.defaultdict(list)
    for field in fields:
        found[field.field_number].append(
            field.data if isinstance(field.data, int) else
            field.data.decode() if re.fullmatch(rb"[ -~]+", field.data) else
            decode_protobuf(field.data))
    return found


def decode_xml(element):
    found = collections.defaultdict(list, element.attrib, text=element.text)
    for child in element:
        found[child.tag].append(decode_xml(child))
    return found


def decode_body(one, answer):
    if answer.status == 200 and one in routes.DOWNLOADS:
        return None
    if answer.status == 200 and one.protocol in GRPC_PROTOCOLS:
        data = answer.text.encode("latin-1")
        if one.protocol != "etcd":
            return decode_protobuf(data)
        service, method = one.path.split(".")[-1].split("/")
        name = pb.DESCRIPTOR.services_by_name[service].methods_by_name[method].output_type.name
        return json_format.MessageToDict(getattr(pb, name).FromString(data),
                                         preserving_proto_field_name=True)
    if answer.text and "xml" in answer.headers.get("Content-Type", ""):
        return decode_xml(ElementTree.fromstring(answer.text))
    if "event-stream" in answer.headers.get("Content-Type", ""):
        return dict(re.findall(r"(?m)^(\w+): (.*)", answer.text.split("\n\n")[0]))
    if answer.status == 200 and one.route in ("SESSION_LIST", "SESSION_NODE"):  # by random ID
        return sorted(json.loads(answer.text), key=lambda session: session["CreateIndex"])
    if answer.status == 200 and (one.route, one.method) == ("FIGURES", "GET") \
            and "series" in (figures := json.loads(answer.text)):
        return dict(figures, series=list(figures["series"]))    # Their samples grow with time.
    return answer.text


def flatten(path, value):
    """Strings that hold JSON are decoded too. A list's own value is its length."""
    if isinstance(value, str) and value.startswith(("{", "[")):
        try:
            path, value = path + "$", json.loads(value)
        except ValueError:
            pass
    if isinstance(value, list) and path.endswith((".permissions", ".perm")):     # These are sets.
        value = {",".join(map(str, item.values())): True for item in value}
    if isinstance(value, dict):
        yield path, {}
        for name, item in value.items():
            yield from flatten(f"{path}.{name}", item)
    elif isinstance(value, list):
        yield path, [len(value)]
        for index, item in enumerate(value):
            yield from flatten(f"{path}[{index}]", item)
    else:
        yield path, value


def response_fields(one, answer):
    return dict(flatten("body", decode_body(one, answer)), status=answer.status,
                **{"header." + name.lower(): value for name, value in answer.headers.items()})
