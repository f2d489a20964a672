"""Checks the exercises of 09-a-cluster-that-loses-a-broker.ipynb."""

import headwater
from course import check


def exercise_1(create_replicated, admin, cluster, new_name, recover):
    recover()
    name = new_name("exercise")
    create_replicated(name)
    check("the topic exists", name in admin.list_topics(), "call admin.create_topic(name, ...), as for `single` above")
    partitions = cluster.status(name).partitions
    check("it has one partition", len(partitions) == 1, "partitions split the records, replicas copy them")
    check("a copy survives the loss of two disks", len(partitions[0].replicas) == 3, "each replica is on another node")


def exercise_2(lost, acknowledged, readable):
    check("lost is a list", isinstance(lost, list), "a list comprehension, or sorted(...) of a set")
    check(
        "it has the acknowledged payments that are gone",
        sorted(lost) == sorted(set(acknowledged) - set(readable)),
        "which numbers are in `acknowledged` but not in `readable`?",
    )
    print("lost:", lost)


def exercise_3(safe_producer, experiment):
    candidate = safe_producer()
    check("it returns a producer", isinstance(candidate, headwater.Producer), "return headwater.Producer(servers, ...)")
    with candidate:
        confirmed, found = experiment(candidate)
    print("acknowledged:", confirmed, "\nreadable:    ", found)
    check(
        "no acknowledged payment is lost",
        set(confirmed) <= set(found),
        "which value of acks makes the leader wait for its followers?",
    )


def exercise_4(min_insync_replicas, replication_factor, write_with_a_node_down):
    check("the replication factor fits the cluster", replication_factor in (2, 3), "more than one, on three nodes")
    check(
        "min.insync.replicas fits the replication factor",
        min_insync_replicas in range(1, replication_factor + 1),
        "a number from 1 to the replication factor",
    )
    check("every acknowledged payment is on two disks", min_insync_replicas >= 2, "how small may the ISR become?")
    check(
        "writing continues while one node is down",
        write_with_a_node_down(replication_factor, min_insync_replicas),
        "how many replicas are in sync after one has failed?",
    )
