"""Starts the image with Testcontainers, prints its address, and stops it at the end of stdin."""

import sys

from testcontainers.community.kafka import KafkaContainer

kafka = KafkaContainer("headwater")
kafka.kraft_enabled = True
with kafka:
    print(kafka.get_bootstrap_server())
    sys.stdin.read()
