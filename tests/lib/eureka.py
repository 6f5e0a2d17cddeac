"""Eureka instance records."""


def info(app, host, **more):
    """An InstanceInfo as Java's clients send it."""
    return dict(dict(
        instanceId="%s:%s:8080" % (host, app), hostName=host, app=app.upper(), ipAddr="10.0.0.5",
        status="UP", overriddenStatus="UNKNOWN", port={"$": 8080, "@enabled": "true"},
        securePort={"$": 443, "@enabled": "false"}, countryId=1,
        dataCenterInfo={"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo",
                        "name": "MyOwn"},
        leaseInfo=dict(renewalIntervalInSecs=30, durationInSecs=90, registrationTimestamp=0,
                       lastRenewalTimestamp=0, evictionTimestamp=0, serviceUpTimestamp=0),
        metadata={"management.port": "8081", "zone": "a"}, homePageUrl="http://%s:8080/" % host,
        vipAddress=app, secureVipAddress=app, isCoordinatingDiscoveryServer="false",
        lastUpdatedTimestamp="1700000000000", lastDirtyTimestamp="1700000000001"), **more)
