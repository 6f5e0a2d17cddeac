"""PyPI's py-eureka-client: registers itself as "python", and prints the ports of the service "shop"
whenever they change: eureka_python.py ADDRESS PORT."""
import json
import signal
import sys
import time

from py_eureka_client import eureka_client


def main():
    client = eureka_client.init(
        eureka_server=sys.argv[1], app_name="python", instance_port=int(sys.argv[2]),
        instance_host="127.0.0.1", instance_ip="127.0.0.1", renewal_interval_in_secs=1)
    ended = []
    signal.signal(signal.SIGTERM, lambda *_: ended.append(True))
    told = None
    while not ended:
        app = client.applications.get_application("SHOP")
        now = json.dumps(sorted(i.port.port for i in app.up_instances))
        if now != told:
            print(now, flush=True)
        told = now
        time.sleep(0.1)
    eureka_client.stop()


if __name__ == "__main__":
    main()
