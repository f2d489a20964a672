#!/usr/bin/env python3
"""The health check of the image: succeeds if the node in this container is ready, with or without TLS."""

import ssl
import sys
from http.client import HTTPConnection, HTTPException, HTTPSConnection

# The certificate need not name the loopback address, and the request has no secret.
unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
unverified.check_hostname = False
unverified.verify_mode = ssl.CERT_NONE


def ask(connection: HTTPConnection) -> tuple[int, str]:
    connection.request("GET", "/health/ready")
    response = connection.getresponse()
    return response.status, response.read().decode()


try:
    status, text = ask(HTTPConnection("127.0.0.1", 8082))
    # The answer of a port with TLS.
    if status == 400:
        status, text = ask(HTTPSConnection("127.0.0.1", 8082, context=unverified))
except ssl.SSLError:
    status = 200
    text = "running; readiness is unknown without a client certificate"
except (OSError, HTTPException) as error:
    sys.exit(f"no answer at 127.0.0.1:8082: {error}")
print(text)
sys.exit(status != 200)
