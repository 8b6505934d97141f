"""A web service that registers itself and looks up others.

    INVITATION=$(id-cli invite --name web --reusable) gunicorn --preload --workers 4 --bind 0.0.0.0:8000 flask_service:app
"""

import functools
import os

from flask import Flask, abort
from id_discovery import NoMatch
from id_discovery.sync import Discovery

INVITATION = os.environ["INVITATION"]

app = Flask(__name__)
# With --preload, this node runs in gunicorn's master and stands for all workers.
service = Discovery.start(invitation=INVITATION, tags={"role": "web", "port": "8000"})


@functools.cache
def own_node() -> Discovery:
    """Returns this worker's node. A forked worker cannot use the master's."""
    return Discovery.start(invitation=INVITATION)


@app.get("/find/<role>")
def find(role: str) -> dict[str, str]:
    try:
        peer = own_node().find(role=role, timeout=10)
    except NoMatch:
        abort(404)
    return {"id": peer.id, "address": f"{peer.ip}:{peer.tags.get('port')}"}
