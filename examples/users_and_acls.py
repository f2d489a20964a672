"""Start a secured broker, add a user, and allow her to write one topic.

For a server or a cluster, see docs/guides/security.md. For hosted
services, see docs/guides/secured-clusters.md.

Prints:

    b'hello'
    AuthorizationError
    cannot connect to ...: it rejected the SCRAM-SHA-512 login ...
"""

import headwater

with headwater.Broker(secure=True) as broker:
    address = broker.bootstrap_servers

    with headwater.Admin(address, **broker.client_settings()) as admin:
        admin.create_topic("greetings")
        admin.set_scram_credentials("alice", "alice-secret")
        admin.create_acls([headwater.types.Acl("alice", "write", "topic", "greetings")])

    alice = broker.client_settings("alice", "alice-secret")
    with headwater.Producer(address, **alice) as producer:
        producer.produce("greetings", "hello")
    print(broker.topics["greetings"].head(1)[0].value)

    try:
        headwater.Admin(address, **alice).delete_topics("greetings")
    except headwater.errors.AuthorizationError as error:
        print(type(error).__name__)

    try:
        headwater.Admin(address, **broker.client_settings("alice", "x")).list_topics()
    except headwater.errors.AuthenticationError as error:
        print(error)
