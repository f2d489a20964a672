#!/usr/bin/env python3
"""The health check of the image: succeeds if the node in this container is ready, with or without TLS."""

import ssl
import sys
from http.client import HTTPConnection, HTTPException, HTTPSConnection

# The certificate need not name the loopback address, and the request has no secret.
unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
unverified.check_hostname = False
unverified.verify_mode = ssl.CERT_NONE

# TLS first: a port with TLS would log a plain request as a failed handshake.
for connection in (HTTPSConnection("127.0.0.1", 8082, context=unverified), HTTPConnection("127.0.0.1", 8082)):
    try:
        connection.request("GET", "/health/ready")
        response = connection.getresponse()
    except (OSError, HTTPException):
        continue
    print(response.read().decode())
    sys.exit(response.status != 200)
sys.exit("no answer at 127.0.0.1:8082")
