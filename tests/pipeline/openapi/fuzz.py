"""Compares a server that has the samples with its OpenAPI document, using schemathesis:

    fuzz.py URL examples        sends the example of each operation
    fuzz.py URL COUNT [SEED]    sends COUNT valid and COUNT invalid generated requests to each
"""
import re
import sys

import hypothesis
import requests
import schemathesis
from schemathesis.core.failures import FailureGroup
from schemathesis.specs.openapi import checks

CHECKS = [checks.status_code_conformance, checks.content_type_conformance,
          checks.response_headers_conformance, checks.response_schema_conformance]

# These never end, would make the server connect to other hosts, or would seal it.
LEFT_OUT = {"watchConfigs", "subscribe", "ofrepWatchFlags", "addRegion", "seal", "migrateSeal",
            "putDatabase", "addTarget"}
# These fields name addresses that the server would connect to, or make it wait.
REMOVED = {"checks", "webhook", "wait_ms"}
# The 5xx errors that a healthy server returns on purpose.
EXPECTED = {("getRegionHealth", "unhealthy")}
# Their examples need what the samples lack: regions, TLS, an issuer, clients, a real proof, a
# database, a bucket, or another state of the seal or of a rollout.
MAY_BE_REFUSED = set("""
    sendToStream deleteSink getBatch getAcmeBinding
    resumeBatch startOidcLogin finishOidcLogin startOidcLogout logIn
    confirmSealCopy uploadSnapshot forceLock
    backChannelLogout initSeal importSeal initMesh issueCertificate cancelMemberChange
    createJoinToken revokeJoinToken joinCluster getRegionHealth explainRegionChoice getRegion
    removeRegion getRegionExposure drainRegion drillRegion sharePrefix unsharePrefix moveHome
    failOver recoverRegion
    setFailoverMode markRegion
    repairRegion rejoinRegion withdrawRegionChange acceptRegionClock restampRegion getConflict
    restoreConflict discardConflict getClusterTrust getClusterCa finishClusterCaRotation unseal
    rewrapSeal exportSeal renewMeshIssuer startRollout pauseRollout resumeRollout approveRollout
    getDatabase actOnDatabase deleteDatabase getRotation putRotation actOnRotation stopRotation
    advanceRollout testTarget removeTarget revokeIssuedCertificate""".split())


def without_addresses(value):
    if isinstance(value, dict):
        return {k: without_addresses(v) for k, v in value.items() if k not in REMOVED}
    return [without_addresses(v) for v in value] if isinstance(value, list) else value


class Run:
    def __init__(self, url):
        self.schema = schemathesis.openapi.from_url(url + "/v1/openapi.json")
        self.session = requests.Session()
        self.session.trust_env = False
        self.failures, self.sent, self.succeeded = {}, 0, 0
        # The server chooses these IDs, so the example 1 stands for the first of them.
        self.ids = {name: [item["id"] for item in
                           self.session.get(url + "/v1/" + name, timeout=120).json()["items"]]
                    for name in ("drafts", "rollouts")}

    def operations(self):
        """Reads come first, and deletions and quotas after the other writes."""
        found = [result.ok() for result in self.schema.get_all_operations()]
        found = [one for one in found if one.definition.raw["operationId"] not in LEFT_OUT]
        return sorted(found, key=lambda one: (
            one.method.upper() != "GET", "/quotas/" in one.path, one.method.upper() == "DELETE"))

    def send(self, case):
        name = case.operation.definition.raw["operationId"]
        case.body, case.query = without_addresses(case.body), without_addresses(case.query)
        response = case.call(session=self.session, timeout=120, allow_redirects=False)
        self.sent += 1
        self.succeeded += response.status_code < 300
        try:
            case.validate_response(response, checks=CHECKS)
        except FailureGroup as group:
            self.fail(name, response, "\n".join(map(str, group.exceptions)))
        if response.status_code >= 500 and (name, response.json()["code"]) not in EXPECTED:
            self.fail(name, response, "a server error")
        return response

    def fail(self, name, response, why):
        request = response.request
        self.failures.setdefault(name, "%s %s %.500r\n%d %.500r\n%.1000s" % (
            request.method, request.url, request.body, response.status_code, response.content, why))

    def examples(self, operation, place):
        found = {one["name"]: one["example"] for one in operation.definition.raw["parameters"]
                 if one.get("in") == place and "example" in one}
        collection = re.match(r"/v1/(\w+)/{id}", operation.path)
        if "id" in found and collection and collection[1] in self.ids:
            found["id"] = self.ids[collection[1]][found["id"] - 1]
        return found

    def send_example(self, operation):
        raw, body = operation.definition.raw, {}
        for media, content in list(raw.get("requestBody", {}).get("content", {}).items())[:1]:
            body = dict(media_type=media, body=content["example"])
        query = self.examples(operation, "query")
        if raw["operationId"] == "getDiff":
            query["prefix"] = ""
        response = self.send(operation.Case(path_parameters=self.examples(operation, "path"),
                                            query=query, **body))
        if response.status_code >= 300 and raw["operationId"] not in MAY_BE_REFUSED:
            self.fail(raw["operationId"], response, "the example is refused")

    def send_generated(self, operation, mode, count, seed):
        cases = []

        @hypothesis.seed(seed)
        @hypothesis.settings(max_examples=count, database=None, deadline=None,
                             phases=[hypothesis.Phase.generate],
                             suppress_health_check=list(hypothesis.HealthCheck))
        @hypothesis.given(operation.as_strategy(generation_mode=mode))
        def collect(case):
            cases.append(case)

        try:
            collect()
        except (hypothesis.errors.Unsatisfiable, schemathesis.core.control.SkipTest):
            assert mode == schemathesis.GenerationMode.NEGATIVE, operation.label
        for i, case in enumerate(cases):
            # Generated names rarely exist, and generated conditions rarely hold.
            if i % 3:
                case.path_parameters, case.headers = self.examples(operation, "path"), {}
            if i % 3 == 2:
                case.query = self.examples(operation, "query")
            self.send(case)


def main(url, what, seed="1"):
    run = Run(url)
    for operation in run.operations():
        if what == "examples":
            run.send_example(operation)
        else:
            for mode in schemathesis.GenerationMode:
                run.send_generated(operation, mode, int(what), int(seed))
    for name, failure in run.failures.items():
        print("%s: %s\n" % (name, failure))
    print("%d requests, %d successful, %d operations with failures" % (
        run.sent, run.succeeded, len(run.failures)))
    return bool(run.failures) or not run.succeeded


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
