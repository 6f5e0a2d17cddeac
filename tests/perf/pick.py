"""What a pick and its report cost in libconfman, and how long a removed instance is still picked.

    pick.py [--driver build/release/driver] [--instances 3,100,10000]

Each figure is processor time, the best of five runs of 0.3 s on one thread.
"""
import argparse
import concurrent.futures
import os
import time

from lib.libconfman import Driver
from lib.mesh_kit import Api
from lib.node import Node

WAYS = ("least", "round", "fastest", "hash")


def cost_ns(endpoint: str, service: str, way: int) -> int:
    driver = Driver(endpoint)
    try:
        driver.ask("service", service, way)
        driver.ask("swait", 60000)
        runs = [driver.ask("calls", 1, 300).split() for _ in range(5)]
        assert all(run[1] == "0" for run in runs), runs
        return min(int(run[3]) for run in runs)
    finally:
        driver.close()


def stale_ms(api: Api) -> list[float]:
    """From before the request that removes the only instance until a pick finds none."""
    driver, times = Driver(api.node.endpoint), []
    try:
        driver.ask("service", "brief", 0)
        for _ in range(100):
            instance = api.register("brief", 1)
            while "CONFMAN_OK" not in driver.ask("pick"):
                pass
            began = time.monotonic()
            api.post("/v1/deregister", instance_id=instance)
            while True:
                driver.ask("done", 0, 1)
                if "CONFMAN_OK" not in driver.ask("pick"):
                    break
            times.append(1000 * (time.monotonic() - began))
        return sorted(times)
    finally:
        driver.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--driver", default="build/release/driver")
    parser.add_argument("--instances", default="3,100,10000")
    options = parser.parse_args()
    os.environ["CONFMAN_DRIVER"] = options.driver
    node = Node()
    try:
        api = Api(node.start())
        for count in map(int, options.instances.split(",")):
            name = f"of{count}"
            with concurrent.futures.ThreadPoolExecutor(16) as pool:
                list(pool.map(api.register, [name] * count, range(1, count + 1)))
            costs = [f"{way} {cost_ns(node.endpoint, name, i)} ns" for i, way in enumerate(WAYS)]
            print(f"{count} instances:", ", ".join(costs), flush=True)
        times = stale_ms(api)
        print(f"a removed instance is picked for {times[50]:.1f} ms, at most {times[-1]:.1f} ms")
    finally:
        node.close()


if __name__ == "__main__":
    main()
