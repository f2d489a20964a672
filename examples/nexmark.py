"""Run the 23 queries of NEXMark, a benchmark about online auctions, as jobs.

The generator makes people, their auctions and bids, slightly out of order. Each query
writes the topic with its name. q12 asks for processing time, which a replay could not
repeat, so it uses the time at which a bid was sent.

Prints:

    23 queries, 0 late rows
    mean winning bid in category 10: ...
    mean winning bid in category 11: ...
    mean winning bid in category 12: ...
"""

import random
from datetime import UTC, datetime, timedelta

import headwater
import polars as pl
from headwater import streams
from headwater.streams import count, count_distinct

SCHEMAS = {
    "person": "id long, name string, city string, state string, time timestamp",
    "auction": "id long, seller long, category long, time timestamp, expires timestamp",
    "bid": "auction long, bidder long, price long, channel string, url string, "
    "extra string, time timestamp",
}
CHANNELS = {"apple": "0", "google": "1", "facebook": "2", "baidu": "3"}
CITIES = [("Bend", "OR"), ("Boise", "ID"), ("Fresno", "CA"), ("Tucson", "AZ")]
GRACE = "2s"
price = pl.col("price")
time = pl.col("time")
url = pl.col("url")


def generate(events, per_second=10):
    """Returns the rows of each topic. 50 events have 1 person, 3 auctions, 46 bids."""
    draw = random.Random(1)
    start = datetime(2024, 5, 1, 23, 59, tzinfo=UTC)
    people = []
    auctions = []
    bids = []

    def recent(rows):
        # This can be the next id, so a bid may arrive before its auction.
        return max(0, len(rows) - int(draw.expovariate(0.25)))

    for number in range(events):
        now = start + timedelta(seconds=round(number / per_second - draw.random(), 1))
        if number % 50 == 0:
            people.append((len(people), f"user {number}", *draw.choice(CITIES), now))
        elif number % 50 <= 3:
            end = now + timedelta(seconds=draw.randint(5, 30))
            category = draw.randint(10, 12)
            auctions.append((len(auctions), recent(people), category, now, end))
        else:
            cents = draw.randint(1, 9) * 10 ** draw.randint(2, 7)
            channel = draw.choice(["Apple", "Google", "Baidu", "shop", "mail"])
            link = "https://example.com/{}/{}/{}/item?a=1".format(
                *draw.sample("xyz", 3)
            )
            link += draw.choice(["", f"&channel_id={number % 97}"])
            extra = "".join(draw.choices("abc", k=8))
            bid = recent(auctions), recent(people), cents, channel, link, extra, now
            bids.append(bid)
    data = {"label": pl.DataFrame({"id": [0, 2, 5], "label": ["a", "b", "c"]})}
    for topic, rows in zip(SCHEMAS, (people, auctions, bids), strict=True):
        names = [field.split()[0] for field in SCHEMAS[topic].split(",")]
        data[topic] = pl.DataFrame(rows, names, orient="row")
    return data


def transformations(bids, labels):
    euros = bids.with_columns(price * 0.908)
    hour = time.dt.hour()
    period = (
        pl.when(hour.is_between(8, 18))
        .then(pl.lit("day"))
        .when((hour <= 6) | (hour >= 20))
        .then(pl.lit("night"))
        .otherwise(pl.lit("other"))
    )
    known = pl.col("channel").str.to_lowercase().replace_strict(CHANNELS, default=None)
    channel_id = pl.coalesce(known, url.str.extract("(?:&|^)channel_id=([^&]*)"))
    folders = {f"dir{n}": url.str.split("/").list.get(n + 2) for n in (1, 2, 3)}
    large = euros.filter(price.is_between(1e6, 5e7, closed="none"))
    letters = pl.col("extra").str.count_matches("c")
    return {
        "q0": bids,
        "q1": euros,
        "q2": bids.filter(pl.col("auction") % 123 == 0).select("auction", "price"),
        "q10": bids.with_columns(day=time.dt.date(), minute=time.dt.strftime("%H:%M")),
        "q13": bids.with_columns(id=pl.col("auction") % 10_000).join_table(labels),
        "q14": large.with_columns(period=period, letters=letters),
        "q21": bids.filter(channel_id.is_not_null()).with_columns(id=channel_id),
        "q22": bids.with_columns(**folders),
    }


def joins(people, auctions, bids):
    people = people.key_by("id")
    offers = auctions.key_by("seller")
    auctions = auctions.key_by("id")
    bids = bids.key_by("auction")
    in_category = pl.col("category") == 10
    local = people.filter(pl.col("state").is_in(["OR", "ID", "CA"]))
    valid = auctions.join(bids, within=None, suffix="_bid").filter(
        pl.col("time_bid").is_between("time", "expires")
    )
    winners = valid.top(1, by=["price", "time_bid"], descending=[True, False])
    last_sales = winners.key_by("seller").top(10, by=["expires", "id"], rank="age")
    new_people = people.window("10s", grace=GRACE).agg(name=streams.first("name"))
    new_sellers = offers.window("10s", grace=GRACE).agg(auctions=count())
    return {
        # Who sells in these states?
        "q3": offers.filter(in_category).join(local, within=None),
        # The mean winning bid of each category, and of a seller's last 10 auctions.
        "q4": winners.key_by("category").agg(price=streams.mean("price")),
        "q6": last_sales.agg(price=streams.mean("price")),
        # Who has registered and opened an auction in the same window?
        "q8": new_people.join(new_sellers, within="0s"),
        "q9": winners,
        "q20": bids.join(auctions.filter(in_category), within=None),
    }


def rankings(bids):
    by_auction = bids.key_by("auction")
    counts = by_auction.window("10s", every="2s", grace=GRACE).agg(bids=count())
    return {
        # The auctions with the most bids, and the highest bids, of each window.
        "q5": counts.key_by().per_window().top(1, by="bids", ties=True),
        "q7": bids.key_by().window("10s", grace=GRACE).top(1, by="price", ties=True),
        "q18": bids.key_by("bidder", "auction").top(1, by="time"),
        "q19": by_auction.top(10, by="price"),
    }


def statistics(bids):
    def by_price(name, aggregate):
        return {
            name: aggregate,
            f"low_{name}": aggregate.filter(price < 10_000),
            f"mid_{name}": aggregate.filter(price.is_between(10_000, 999_999)),
            f"high_{name}": aggregate.filter(price >= 1_000_000),
        }

    counts = by_price("bids", count())
    distinct = by_price("bidders", count_distinct("bidder"))
    distinct |= by_price("auctions", count_distinct("auction"))
    dated = bids.with_columns(day=time.dt.date(), minute=time.dt.strftime("%H:%M"))
    return {
        "q11": bids.key_by("bidder").session("10s", grace=GRACE).agg(bids=count()),
        "q15": dated.key_by("day").agg(**counts, **distinct),
        "q16": dated.key_by("channel", "day").agg(
            minute=streams.max("minute"), **counts, **distinct
        ),
        "q17": dated.key_by("auction", "day").agg(
            **counts,
            lowest=streams.min("price"),
            highest=streams.max("price"),
            mean=streams.mean("price"),
            total=streams.sum("price"),
        ),
    }


def define(target, **options):
    """Returns the jobs, and the stream of each query."""
    job = streams.Job("nexmark", target, **options)
    people, auctions, bids = (
        job.stream(topic, schema, time="time") for topic, schema in SCHEMAS.items()
    )
    labels = job.table("label", "id long, label string", key="id")
    queries = transformations(bids, labels) | joins(people, auctions, bids)
    queries |= rankings(bids) | statistics(bids)

    # A job reads a topic with one event time, so q12 has its own job.
    arrivals = streams.Job("arrivals", target, **options)
    bidders = arrivals.stream("bid", "bidder long").key_by("bidder")
    queries["q12"] = bidders.window("10s", grace=GRACE).agg(bids=count())
    for name, stream in queries.items():
        stream.to(name)
    return [job, arrivals], queries


if __name__ == "__main__":
    with headwater.Broker(config={"group.initial.rebalance.delay.ms": 0}) as broker:
        with headwater.Producer(broker) as producer:
            for topic, rows in generate(500).items():
                producer.send_arrow(topic, rows, key="id" if topic == "label" else None)
        jobs, queries = define(broker)
        late = sum(job.catch_up(close_windows=True).late for job in jobs)
        print(f"{len(queries)} queries, {late} late rows")
        for category, mean in queries["q4"].state().rows():
            print(f"mean winning bid in category {category}: {mean:,.0f}")
