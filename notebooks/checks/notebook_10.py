"""Checks the exercises of 10-windows-and-joins.ipynb."""

import matplotlib.pyplot as plt
import polars as pl
from course import check, weather
from headwater import streams


def exercise_1(smooth, day):
    check("it is a stream", isinstance(smooth, streams.Stream), "departures.window(...).agg(...)")
    check("it has both columns", {"flights", "delay"} <= set(smooth.schema), "agg(flights=..., delay=...)")
    result = smooth.test(day)
    hours = (result["window_end"] - result["window_start"]).dt.total_hours() if "window_end" in result else []
    check("a window has three hours", set(hours) == {3}, "the first argument of window")
    check("each flight is in three windows", result["flights"].sum() == 3 * len(day), "set every, and a long grace")
    minutes = (result["flights"] * result["delay"]).sum()
    check("the delay is the mean", round(minutes) == 3 * day["dep_delay"].sum(), "use streams.mean")
    result.to_pandas().pivot(index="window_end", columns="origin", values="delay").plot(ylabel="mean delay (minutes)")
    plt.show()


def exercise_2(disruptions, day):
    check("it is a stream", isinstance(disruptions, streams.Stream), "departures.filter(...).session(...).agg(...)")
    check("it has both columns", {"flights", "airlines"} <= set(disruptions.schema), "agg(flights=..., airlines=...)")
    result = disruptions.test(day)
    delayed = day.filter(pl.col("dep_delay") > 60).sort("time")
    check("each delayed flight counts once", result["flights"].sum() == len(delayed), "filter, and set a long grace")
    number = (pl.col("time").diff().dt.total_minutes().fill_null(0) > 45).cum_sum().over("origin")
    airline_counts = delayed.group_by("origin", number).n_unique()["carrier"]
    check("a pause of over 45 minutes ends it", len(result) == len(airline_counts), "the first argument of session")
    check("each airline counts once", sorted(result["airlines"]) == sorted(airline_counts), "count distinct carriers")
    return result.sort("flights", descending=True).head()


def exercise_3(busiest, day):
    check("it is a stream", isinstance(busiest, streams.Stream), "first window(...).agg(...), then top(...)")
    columns = ["window_start", "rank", "carrier", "flights"]
    check("it ranks the counts of airlines", set(columns) <= set(busiest.schema), "agg(flights=...), then top(...)")
    result = busiest.test(day).select(columns)
    sizes = day.group_by("carrier", pl.col("time").dt.truncate("6h")).len()
    highest = sizes.sort("len").group_by("time").tail(3)["len"]
    check("each window has three airlines", len(result) == len(highest), "key_by().per_window().top(3, ...)")
    check("they have the most flights", sorted(result["flights"]) == sorted(highest), "check by, and set a long grace")
    return result


def exercise_4(joined, day):
    check("it is a join", isinstance(joined, streams.Stream) and "time_right" in joined.schema, "departures.join(...)")
    pairs = joined.test({"flights": day, "weather": pl.from_pandas(weather(1))})
    is_same_hour = pairs["time"].dt.truncate("1h").eq_missing(pairs["time_right"])
    check("the report is from the flight's hour", is_same_hour.all(), "both limits of within are inclusive")
    check("every flight is there once", len(pairs) == len(day), "look back far enough, and set a long grace")
    pairs.to_pandas().plot.scatter(
        "visib", "dep_delay", alpha=0.3, xlabel="visibility (miles)", ylabel="delay (minutes)"
    )
    plt.show()
