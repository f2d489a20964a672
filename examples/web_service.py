"""Use Kafka from a FastAPI service.

Each order is stored in a topic before its request is answered. A background
task follows the topic and keeps a total. This program starts a broker and the
service, and sends two orders. To run only the service, with your own cluster:

    KAFKA=localhost:9092 uvicorn --app-dir examples web_service:app

Prints:

    {'offset': 0}
    {'offset': 1}
    {'total': 42}
"""

import asyncio
import json
import os
import socket
import threading
import time
from contextlib import asynccontextmanager, suppress
from urllib.request import Request, urlopen

import headwater
import uvicorn
from fastapi import FastAPI
from headwater import aio
from pydantic import BaseModel


class Order(BaseModel):
    price: int


async def follow_orders(app: FastAPI) -> None:
    # Without a group, it reads from the beginning, which restores the total.
    async with aio.Consumer(app.state.kafka, "orders") as consumer:
        async for record in consumer:
            app.state.total += Order.model_validate_json(record.value).price


@asynccontextmanager
async def lifespan(app: FastAPI):
    app.state.total = 0
    async with aio.Producer(app.state.kafka, linger_ms=0) as app.state.producer:
        app.state.follower = asyncio.create_task(follow_orders(app))
        yield
        app.state.follower.cancel()
        with suppress(asyncio.CancelledError):
            await app.state.follower


app = FastAPI(lifespan=lifespan)
app.state.kafka = os.environ.get("KAFKA", "localhost:9092")


@app.post("/orders", status_code=201)
async def add_order(order: Order) -> dict[str, int]:
    delivery = await app.state.producer.send("orders", order)
    return {"offset": (await delivery).offset}


@app.get("/total")
async def total() -> dict[str, int]:
    if app.state.follower.done():
        # Raises its error, instead of returning an outdated total.
        app.state.follower.result()
    return {"total": app.state.total}


# The rest is the demonstration.
def request(url: str, body: object = None) -> dict[str, int]:
    data = json.dumps(body).encode() if body else None
    with urlopen(Request(url, data, {"Content-Type": "application/json"})) as reply:
        return json.load(reply)


if __name__ == "__main__":
    with headwater.Broker() as broker, socket.create_server(("127.0.0.1", 0)) as port:
        headwater.Admin(broker).create_topic("orders")
        app.state.kafka = broker.bootstrap_servers
        url = f"http://127.0.0.1:{port.getsockname()[1]}"
        server = uvicorn.Server(uvicorn.Config(app, log_config=None, ws="none"))
        thread = threading.Thread(target=server.run, args=([port],), daemon=True)
        thread.start()
        for price in (12, 30):
            print(request(f"{url}/orders", {"price": price}))
        while (reply := request(f"{url}/total"))["total"] < 42:
            time.sleep(0.01)
        print(reply)
        server.should_exit = True
        thread.join()
