"""Join a topic with the current state of another one, in SQL and in Polars.

Prints:

    [('Rome', 50)]
    [('Rome', 50)]
"""

import headwater
import polars as pl

QUERY = """
    SELECT city, sum(amount)
    FROM orders JOIN current_state('customers') USING (__key)
    GROUP BY city
"""

with headwater.Broker() as broker:
    with headwater.Producer(broker) as producer:
        producer.produce("customers", {"city": "Oslo"}, key="ada")
        producer.produce("customers", {"city": "Rome"}, key="ada")
        producer.produce("orders", {"amount": 20}, key="ada")
        producer.produce("orders", {"amount": 30}, key="ada")

    print(headwater.sql(QUERY, broker).fetchall())

    customers = broker.topics["customers"].lazy(current_state=True)
    orders = broker.topics["orders"].lazy().join(customers, on="__key")
    print(orders.group_by("city").agg(pl.sum("amount")).collect().rows())
