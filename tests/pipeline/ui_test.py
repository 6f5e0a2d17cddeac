"""The page's files as a browser gets them: the page itself is driven by tests/web."""
import gzip
import http.client
import json
import os
import re

from lib.node import ROOT, ServerTest, confman_only

WEB = os.path.join(ROOT, "web")


@confman_only
class Files(ServerTest):
    def ask(self, path, method="GET", **headers):
        c = http.client.HTTPConnection("127.0.0.1", self.node.port, timeout=60)
        try:
            c.request(method, path, headers={k.replace("_", "-"): v for k, v in headers.items()})
            answer = c.getresponse()
            return answer.status, answer.headers, answer.read()
        finally:
            c.close()

    def test_every_file_plain_and_compressed(self):
        for name in os.listdir(WEB):
            with open(os.path.join(WEB, name), "rb") as f:
                want = f.read()
            status, headers, body = self.ask("/ui/" + name)
            if name.endswith(".html"):    # it names the others where they are kept for ever
                want = body
            self.assertEqual((status, body), (200, want))
            self.assertNotIn("content-encoding", headers)
            status, headers, body = self.ask("/ui/" + name, accept_encoding="br, gzip")
            self.assertEqual((status, gzip.decompress(body)), (200, want))
            self.assertEqual(headers["content-encoding"], "gzip")
            self.assertEqual(headers["vary"], "accept-encoding")
            again = self.ask("/ui/" + name, if_none_match=headers["etag"])
            self.assertEqual((again[0], again[2]), (304, b""))
            self.assertEqual(again[1]["etag"], headers["etag"])

    def test_the_index(self):
        status, headers, body = self.ask("/ui/")
        self.assertEqual((status, body), (200, self.ask("/ui/index.html")[2]))
        self.assertEqual(headers["content-type"], "text/html; charset=utf-8")
        self.assertEqual(headers["x-content-type-options"], "nosniff")
        policy = headers["content-security-policy"]
        self.assertIn("default-src 'none'", policy)
        self.assertIn("script-src 'self';", policy)
        self.assertNotIn("unsafe", policy)
        status, headers, _ = self.ask("/ui")
        self.assertEqual((status, headers["location"]), (308, "/ui/"))

    def test_the_root_leads_to_the_web_ui(self):
        status, headers, _ = self.ask("/")
        self.assertEqual((status, headers["location"]), (302, "/ui/"))
        self.assertEqual(self.ask("/", "POST")[0], 404)

    def test_the_manual(self):
        paths = [x["path"] for x in json.loads(self.ask("/ui/docs/contents.json")[2])]
        self.assertIn("reference/cli.md", paths)
        self.assertEqual([x for x in paths if x.startswith("internals/")], [])
        for path in paths:
            status, headers, body = self.ask("/ui/docs/" + path)
            self.assertEqual((status, headers["content-type"]), (200, "text/plain; charset=utf-8"))
            for image in re.findall(r"!\[[^]]*\]\(([^):]+)\)", body.decode()):
                image = os.path.normpath(os.path.join("/ui/docs", os.path.dirname(path), image))
                self.assertEqual(self.ask(image, accept_encoding="gzip")[0], 200, image)
        linked = re.findall(r'"([\w/-]+\.md)[#"]', self.ask("/ui/views.js")[2].decode())
        self.assertTrue(linked)
        self.assertEqual([x for x in linked if x not in paths], [])

    def test_the_manual_has_the_sdk_guides(self):
        titles = {x["path"]: x["title"] for x in json.loads(self.ask("/ui/docs/contents.json")[2])}
        overview = self.ask("/ui/docs/start/sdks.md")[2].decode()
        for language in ("Go", "Java", "Node", "Python"):
            name = "sdk-%s.md" % language.lower()
            self.assertEqual(titles["start/" + name], "confman for " + language)
            self.assertIn("](%s)" % name, overview)
            self.assertIn(b"](sdks.md)", self.ask("/ui/docs/start/" + name)[2])

    def test_the_search_has_every_page(self):
        contents = json.loads(self.ask("/ui/docs/contents.json")[2])
        sections = json.loads(self.ask("/ui/docs/sections.json")[2])
        self.assertEqual({x["path"] for x in sections} | {"README.md"},
                         {x["path"] for x in contents})
        self.assertEqual([x["path"] for x in contents if not x["part"]], ["README.md"])

    def test_what_is_kept(self):
        """The index is asked for anew; what it names never changes."""
        _, headers, body = self.ask("/ui/")
        self.assertEqual(headers["cache-control"], "no-cache")
        named = re.findall(r'(?:href|src)="([^"]+)"', body.decode())
        self.assertIn("main.js", [n.partition("/")[2] for n in named])
        for name in named:
            status, headers, body = self.ask("/ui/" + name)
            self.assertEqual((status, body), (200, self.ask("/ui/" + name.partition("/")[2])[2]))
            self.assertIn("immutable", headers["cache-control"])
            self.assertEqual(self.ask("/ui/x" + name[1:])[0], 404)

    def test_nothing_else(self):
        for path in ("/ui/../Makefile", "/ui/%2e%2e/Makefile", "/ui/none", "/ui//main.js", "/uix"):
            self.assertEqual(self.ask(path)[0], 404, path)
        status, headers, _ = self.ask("/ui/", "POST")
        self.assertEqual((status, headers["allow"]), (405, "GET, HEAD"))
        status, headers, body = self.ask("/ui/", "HEAD")
        self.assertEqual((status, body), (200, b""))
        self.assertEqual(int(headers["content-length"]), len(self.ask("/ui/")[2]))

    def test_it_asks_nobody_else(self):
        for name in os.listdir(WEB):
            with open(os.path.join(WEB, name), encoding="utf-8") as f:
                text = f.read().replace("http://www.w3.org/2000/svg", "")
            for mark in ("http://", "https://", "innerHTML", "eval("):
                self.assertNotIn(mark, text, name)
