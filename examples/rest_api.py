"""Write records over HTTP, and read them page by page.

Any language can make the same calls; see docs/guides/rest.md.

Prints:

    ['reading 0', 'reading 1']
    ['reading 2']
"""

import json
from urllib.request import Request, urlopen

import headwater


def call(url, body=None):
    data = None if body is None else json.dumps(body).encode()
    with urlopen(Request(url, data, {"Content-Type": "application/json"})) as answer:
        return json.load(answer)


with headwater.Broker() as broker:
    topics = broker.console().url + "/api/v1/topics"
    call(topics, {"name": "sensors"})
    records = [{"key": "kitchen", "value": f"reading {n}"} for n in range(3)]
    call(f"{topics}/sensors/records", {"records": records})

    page = {"next": "earliest", "complete": False}
    while not page["complete"]:
        page = call(f"{topics}/sensors/records?limit=2&start={page['next']}")
        print([record["value"] for record in page["records"]])
