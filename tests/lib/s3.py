"""A stand-in for S3 on loopback, with one bucket. botocore checks the signature of each request."""
import base64
import hashlib
import http.server
import os
import re
import threading
import urllib.parse
from xml.etree import ElementTree
from xml.sax.saxutils import escape

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from lib.cloud_kms import ACCESS_KEY, KEY_ID, SESSION

BUCKET, REGION = "backups", "eu-west-1"
PAGE_KEYS = 2


def environment(endpoint, **credentials):
    """Variables with which confman calls only this endpoint, whatever credentials it lacks."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    return {**kept, "AWS_ENDPOINT_URL": endpoint, "AWS_EC2_METADATA_SERVICE_ENDPOINT": endpoint,
            "AWS_EC2_METADATA_DISABLED": "true", "AWS_REGION": REGION, **credentials}


def error(status, code):
    return status, '<?xml version="1.0"?>\n<Error><Code>%s</Code></Error>' % code


def etag(data):
    return '"%s"' % hashlib.md5(data).hexdigest()


def canonical(text, safe):
    return urllib.parse.quote(urllib.parse.unquote(text), safe=safe)


class S3:
    """`objects` maps keys to contents, and `uploads` has the unfinished multipart uploads.
    `refuses(method, query)` may return an answer that replaces the normal one."""

    def __init__(self, host="127.0.0.1"):
        self.objects, self.uploads, self.refuses = {}, {}, lambda method, query: None
        self.held = set()   # keys that cannot be deleted
        s3 = self

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self):
                body = self.rfile.read(int(self.headers.get("content-length", 0)))
                status, answer = s3.answer(self.command, self.path, self.headers, body)
                answer = answer.encode() if isinstance(answer, str) else answer
                self.send_response(status)
                self.send_header("ETag", etag(body))
                if status == 301:
                    self.send_header("x-amz-bucket-region", REGION)
                if status == 429:
                    self.send_header("Retry-After", "50")
                self.send_header("Content-Length", str(len(answer)))
                self.end_headers()
                self.wfile.write(answer)

            do_POST = do_PUT = do_DELETE = do_GET

            def log_message(self, *unused):
                pass

        self.server = http.server.ThreadingHTTPServer((host, 0), Handler)
        self.url = "http://%s:%d" % self.server.server_address

    def __enter__(self):
        threading.Thread(target=self.server.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *unused):
        self.server.shutdown()
        self.server.server_close()

    def environment(self):
        return environment(self.url, AWS_ACCESS_KEY_ID=KEY_ID, AWS_SECRET_ACCESS_KEY=ACCESS_KEY,
                           AWS_SESSION_TOKEN=SESSION)

    def is_signed(self, method, path, query, headers):
        """As S3 does, this encodes the URL anew and requires that all x-amz headers are signed."""
        signed = re.search(r"SignedHeaders=([^,]+)", headers["authorization"] or "")
        names = {"host", *(signed[1].split(";") if signed else []),
                 *(name.lower() for name in headers if name.lower().startswith("x-amz-"))}
        request = AWSRequest(method, self.url + canonical(path, "/"),
                             {name: headers[name] for name in names}, params=query)
        request.context["timestamp"] = headers["x-amz-date"]
        signer = S3SigV4Auth(Credentials(KEY_ID, ACCESS_KEY), "s3", REGION)
        text = signer.string_to_sign(request, signer.canonical_request(request))
        return headers["x-amz-security-token"] == SESSION and headers["authorization"] == (
            "AWS4-HMAC-SHA256 Credential=%s, SignedHeaders=%s, Signature=%s"
            % (signer.scope(request), ";".join(sorted(names)), signer.signature(text, request)))

    def answer(self, method, target, headers, body):
        url = urllib.parse.urlsplit(target)
        query = dict(urllib.parse.parse_qsl(url.query, keep_blank_values=True))
        bucket, _, key = urllib.parse.unquote(url.path)[1:].partition("/")
        if "/%s/s3/" % REGION not in headers["authorization"]:
            return error(301, "PermanentRedirect")
        if not self.is_signed(method, url.path, query, headers):
            return error(403, "SignatureDoesNotMatch")
        if headers["x-amz-content-sha256"] != hashlib.sha256(body).hexdigest() or (
                body and base64.b64decode(headers["content-md5"]) != hashlib.md5(body).digest()):
            return error(400, "BadDigest")
        if bucket != BUCKET:
            return error(404, "NoSuchBucket")
        if refusal := self.refuses(method, query):
            return refusal
        if "object-lock" in query:
            return error(404, "ObjectLockConfigurationNotFoundError")
        if not key:
            return self.list(query)
        if query:
            return self.multipart(method, key, query, body)
        return self.object(method, key, headers, body)

    def list(self, query):
        assert (query["list-type"], query["delimiter"]) == ("2", "/")
        prefix = query["prefix"]
        after = query.get("continuation-token", "").removeprefix("+/=&")
        keys = sorted((key, len(data)) for key, data in list(self.objects.items())
                      if key.startswith(prefix) and "/" not in key[len(prefix):] and key > after)
        text = "<IsTruncated>%s</IsTruncated>" % str(len(keys) > PAGE_KEYS).lower()
        if len(keys) > PAGE_KEYS:
            text += "<NextContinuationToken>%s</NextContinuationToken>" % escape(
                "+/=&" + keys[PAGE_KEYS - 1][0])
        for key, size in keys[:PAGE_KEYS]:
            text += "<Contents><Key>%s</Key><Size>%d</Size></Contents>" % (escape(key), size)
        return 200, "<ListBucketResult><KeyCount>0</KeyCount>%s</ListBucketResult>" % text

    def object(self, method, key, headers, body):
        if method == "PUT":
            self.objects[key] = body
            return 200, ""
        if method == "DELETE" and key in self.held:
            return error(403, "RetentionPolicyNotMet")
        if method == "DELETE":
            self.objects.pop(key, None)
            return 204, ""
        if key not in self.objects:
            return error(404, "NoSuchKey")
        first, last = map(int, re.fullmatch(r"bytes=(\d+)-(\d+)", headers["range"]).groups())
        part = self.objects[key][first:last + 1]
        return (206, part) if part else error(416, "InvalidRange")

    def multipart(self, method, key, query, body):
        if "uploads" in query:
            name = base64.b64encode(os.urandom(16)).decode()
            self.uploads[name] = {}
            return 200, "<Result><UploadId>%s</UploadId></Result>" % name
        if method == "PUT":
            self.uploads[query["uploadId"]][query["partNumber"]] = body
            return 200, ""
        parts = self.uploads.pop(query["uploadId"], None)
        if parts is None:
            return error(404, "NoSuchUpload")
        if method == "DELETE":
            return 204, ""
        assert [(part[0].text, part[1].text) for part in ElementTree.fromstring(body)] == [
            (number, etag(data)) for number, data in parts.items()]
        assert all(len(data) >= 5 << 20 for data in list(parts.values())[:-1])
        self.objects[key] = b"".join(parts.values())
        return 200, "<CompleteMultipartUploadResult></CompleteMultipartUploadResult>"
