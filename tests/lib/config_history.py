"""A base class for tests of config history, drafts and imports."""
import urllib.parse

from lib.rest import Rest


class History(Rest):
    def change(self, key, value=None, **more):
        item = dict(more, key=self.name(key))
        if value is not None:
            item["value"] = value
        return item

    def txn(self, *changes, query="", **more):
        return self.call("POST", "/v1/txn" + query, body=dict(more, changes=changes))

    def done(self, answer):
        self.assertEqual(answer.status, 200, answer)
        return answer.json

    def value(self, key="k", environment="default"):
        answer = self.call("GET", self.config(key) + "?environment=" + environment)
        return answer.json["value"] if answer.status == 200 else None

    def rollback(self, revision, query="", **more):
        return self.call("POST", "/v1/rollback" + query, body=dict(more, revision=revision))

    def diff(self, **query):
        return self.call("GET", "/v1/diff?" + urllib.parse.urlencode(query))
