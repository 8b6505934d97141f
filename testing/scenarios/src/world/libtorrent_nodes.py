"""Real DHT nodes: libtorrent sessions that do nothing but serve the DHT.

Usage: libtorrent.py IP:PORT… Prints `ready` when all nodes know each other. Runs until it is killed.
"""

import sys
import time
import warnings

import libtorrent

# The newer calls are missing from Debian's bindings.
warnings.simplefilter("ignore", DeprecationWarning)

SETTINGS = {
    "enable_dht": True,
    "enable_lsd": False,
    "enable_upnp": False,
    "enable_natpmp": False,
    "dht_bootstrap_nodes": "",
    # All nodes of the lab are in one network of private addresses.
    "dht_restrict_routing_ips": False,
    "dht_restrict_search_ips": False,
    "dht_ignore_dark_internet": False,
    "dht_prefer_verified_node_ids": False,
}
# On the internet, a node is near a few of all keys. The lab's few are near every key that nodes of the lab
# read and write, so each takes as many times what the defaults allow.
N_KEYS = 20
for limit in ["dht_block_ratelimit", "dht_upload_rate_limit"]:
    SETTINGS[limit] = N_KEYS * libtorrent.default_settings()[limit]

REST = 0.05


def endpoint(text: str) -> tuple[str, int]:
    ip, port = text.rsplit(":", 1)
    return ip, int(port)


def main() -> None:
    own = sys.argv[1:]
    sessions = {addr: libtorrent.session({**SETTINGS, "listen_interfaces": addr}) for addr in own}
    has_said = False
    while True:
        for addr, session in sessions.items():
            known = session.status().dht_nodes
            wanted = [other for other in own if other != addr]
            if known < len(wanted):
                for other in wanted:
                    session.add_dht_node(endpoint(other))
        if not has_said and all(s.status().dht_nodes >= len(own) - 1 for s in sessions.values()):
            print("ready", flush=True)
            has_said = True
        time.sleep(REST if not has_said else 1)


main()
