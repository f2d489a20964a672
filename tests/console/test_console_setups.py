"""The web console with logins, hostile sites, a failed node, Jupyter's proxy, and many partitions."""

from __future__ import annotations

import os
import re
import socket
import subprocess
import sys
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import headwater
import pytest
from playwright.sync_api import expect
from support.browser import launch, open_console
from support.rest import console as console_process
from support.server import QUICK_GROUPS, free_port
from support.waiting import until

PASSWORD = "pä:ss€"
# Tries to read, write and delete, and returns the answers that the page could read.
ATTACK = """async (url) => {
    const body = JSON.stringify({ records: [{ value: "forged" }] });
    const headers = { "Content-Type": "application/json" };
    const attempts = [
        fetch(`${url}/api/v1/topics`),
        fetch(`${url}/api/v1/topics/private`, { method: "DELETE" }),
        fetch(`${url}/api/v1/topics/private/records`, { method: "POST", body, headers }),
        fetch(`${url}/api/v1/topics/private/records`, { method: "POST", body, mode: "no-cors" }),
        fetch(`${url}/topics/private`, { method: "POST", body: new Blob([body]), mode: "no-cors" }),
    ];
    const answers = await Promise.all(attempts.map((attempt) => attempt.catch(() => ({}))));
    return answers.filter((answer) => answer.ok).map((answer) => answer.url);
}"""


@pytest.fixture(scope="module")
def chromium():
    with launch() as browser:
        yield browser


@pytest.fixture
def secured():
    with headwater.Broker(secure=True, config=QUICK_GROUPS) as broker, headwater.Admin(broker) as admin:
        with headwater.Producer(broker) as producer:
            producer.produce("public", "hello")
            producer.produce("private", "secret")
        admin.set_scram_credentials("alice", PASSWORD)
        admin.create_acls(headwater.types.Acl("alice", "read", "topic", "public"))
        yield broker


@pytest.fixture
def other_site(tmp_path):
    """The port of a web server with an empty page."""
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port
        server.shutdown()


@pytest.fixture
def jupyter(tmp_path):
    """The port of a Jupyter server below `/user/x/`, with the token `jupyter`."""
    port = free_port()
    options = f"""--ip=127.0.0.1 --port={port} --allow-root --IdentityProvider.token=jupyter
        --ServerApp.base_url=/user/x/ --ServerApp.allow_remote_access=True"""
    environment = os.environ | {f"JUPYTER_{name}_DIR": str(tmp_path) for name in ("CONFIG", "DATA", "RUNTIME")}
    command = [sys.executable, "-m", "jupyter_server", *options.split()]
    with subprocess.Popen(command, cwd=tmp_path, env=environment) as process:
        try:
            until(lambda: is_listening(port) or process.poll() is not None, "Jupyter does not listen")
            assert process.poll() is None
            yield port
        finally:
            process.kill()


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def log_in(console, user, password):
    console.fill({"User": user, "Password": password})
    console.click("Log in")


def test_a_user_sees_only_what_the_acls_allow(chromium, secured):
    with open_console(chromium, f"{secured.console().url}/#/topics") as console:
        log_in(console, "alice", "wrong")
        expect(console.page.get_by_role("alert")).to_be_visible()
        console.check_accessibility()
        log_in(console, "alice", PASSWORD)
        expect(console.column(1)).to_have_text(["public"])
        expect(console.figure("Size")).to_have_text("unknown")
        [token] = console.page.evaluate("Object.values({ ...sessionStorage, ...localStorage })")
        assert console.page.context.cookies() == []

        console.click("public", "link")
        with console.page.expect_download() as download:
            assert "hello" in console.download({"Format": "CSV"}).read_text()
        assert not any(token in url for url in [download.value.url, *console.requests])
        for route in ("topics/private", "access/users"):
            console.go(route)
            expect(console.page.get_by_role("alert")).to_contain_text(re.compile("authoriz|ACL", re.IGNORECASE))
        console.go("cluster")
        console.shows("Response time")
        console.shows("A complete check needs the permission")
        expect(console.page.locator(".sidebar .badge")).to_have_text("Unknown")

        console.page.context.set_offline(True)
        console.click("Log out")
        console.shows("still valid")
        console.click("Cancel")
        console.page.context.set_offline(False)
        console.click("Log out")
        console.shows("Log in")
        answer = console.page.request.get(f"{secured.console().url}/api/v1/topics", headers={"Headwater-Token": token})
        assert answer.status == 401


@pytest.mark.slow
def test_a_deleted_user_returns_to_the_login(chromium, secured):
    with open_console(chromium, secured.console().url) as console, headwater.Admin(secured) as admin:
        log_in(console, "alice", PASSWORD)
        console.shows("Leads")
        admin.delete_scram_credentials("alice")
        console.shows("Log in")


def test_changing_the_own_password_is_confirmed(chromium, secured):
    with open_console(chromium, f"{secured.console().url}/#/access") as console, headwater.Admin(secured) as admin:
        admin.create_acls(
            [headwater.types.Acl("alice", name, "cluster", "kafka-cluster") for name in ("alter", "describe")]
        )
        log_in(console, "alice", PASSWORD)
        console.submit("Change password of alice", {"Password": "new"}, "Save")
        console.shows("Your password was changed")
        log_in(console, "alice", "new")
        console.page.set_viewport_size({"width": 1280, "height": 720})
        console.click("ACLs", "link")
        expect(console.control("Delete ACL of User:alice").first).to_be_in_viewport(ratio=1)


@pytest.mark.slow
def test_manage_users_acls_and_quotas(chromium, secured):
    with open_console(chromium, f"{secured.console().url}/#/access") as console, headwater.Admin(secured) as admin:
        log_in(console, "admin", secured.client_settings()["sasl_plain_password"])
        console.submit("Create user", {"Name": "b/ob", "Password": PASSWORD}, "Create")
        expect(console.control("Delete user b/ob")).to_be_visible()
        console.check_accessibility()

        console.click("ACLs", "link")
        console.submit(
            "Create ACL", {"Principal": "User:b/ob", "Pattern": "prefixed", "Resource name": "pri"}, "Create"
        )
        console.shows("User:b/ob")
        console.check_accessibility()
        with headwater.Admin(secured.bootstrap_servers, **secured.client_settings("b/ob", PASSWORD)) as bob:
            assert bob.list_topics() == ["private"]
        console.submit("Delete ACL of User:b/ob", {}, "Delete")
        assert [acl.principal for acl in admin.describe_acls()] == ["User:alice"]

        console.click("Quotas", "link")
        console.submit("Set quota", {"User": "<default>", "Limit": "1000000"}, "Save")
        console.shows("1,000,000")
        console.check_accessibility()
        assert admin.describe_client_quotas({"user": None})
        console.submit("Remove producer_byte_rate of user <default>", {}, "Remove")
        console.shows("No quotas")

        console.click("Users", "link")
        console.submit("Delete user b/ob", {}, "Delete")
        expect(console.control("Delete user b/ob")).to_have_count(0)


@pytest.mark.slow
def test_a_broker_without_a_port_needs_the_token_of_its_link(chromium):
    with headwater.Broker(listen=None) as broker:
        link = broker.console()
        with open_console(chromium, link.url) as console:
            console.fill({"Link or token": link})
            console.click("Open")
            console.shows("No topics")
        with open_console(chromium, link) as console:
            console.shows("No topics")
            assert link.token not in console.page.url


def test_a_read_only_console_below_a_prefix(chromium):
    with headwater.Broker() as broker, headwater.Producer(broker) as producer:
        producer.send("orders", "hello").result()
        process = console_process("-b", broker.bootstrap_servers, "--read-only", "--http-prefix", "/tools/kafka")
        with process as (url, _), open_console(chromium, f"{url}#/topics/orders") as console:
            console.shows("hello")
            console.shows("Read-only")
            expect(console.page.get_by_role("button", name=re.compile("Produce|Delete"))).to_have_count(0)
            assert all("/tools/kafka" in request for request in console.requests)


def test_another_site_cannot_use_the_api(chromium, other_site):
    with headwater.Broker() as broker, headwater.Admin(broker) as admin, chromium.new_page() as page:
        page.set_default_timeout(0)
        admin.create_topic("private")
        url = broker.console().url
        # Without this, the attempts would fail only because they have no token.
        assert page.request.get(f"{url}/api/v1/topics").ok
        for host in ("evil.test", "127.0.0.1"):
            page.goto(f"http://{host}:{other_site}/")
            assert page.evaluate(ATTACK, url) == []
            page.set_content(f'<iframe src="{url}/"></iframe>')
            assert page.frames[1].locator("#console").count() == 0
        # DNS rebinding: the name of the attacker's page now leads to the broker.
        rebound = url.replace("127.0.0.1", "evil.test")
        page.route(f"{rebound}/attack", lambda route: route.fulfill(content_type="text/html", body=""))
        page.goto(f"{rebound}/attack")
        assert page.evaluate(ATTACK, rebound) == []
        assert page.goto(f"{rebound}/api/v1/topics").status in (401, 403)
        assert headwater.Topic("private", broker).count() == 0


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_the_pages_work_while_a_node_is_down(chromium):
    with headwater.Cluster(config=QUICK_GROUPS) as cluster, open_console(chromium, cluster.console()) as console:
        with headwater.Admin(cluster.bootstrap_servers) as admin:
            admin.create_topic("orders", partitions=3, replication_factor=3)
            admin.alter_group_offsets("billing", {("orders", 0): 0})
        expect(console.rows.locator(".leader")).to_have_count(3)
        console.go("topics/orders?start=latest")
        expect(console.page.locator(".tail .badge")).to_have_text("Live")

        victim = cluster.leader("orders")
        cluster.kill(victim)
        with headwater.Producer(cluster.bootstrap_servers) as producer:
            producer.produce("orders", "after the failover", partition=0)
        console.shows("after the failover")
        console.go("cluster")
        expect(console.figure("Active nodes")).to_have_text("2 of 3")
        expect(console.rows.locator(".offline")).to_have_count(3)
        expect(console.page.locator(".notice p").first).to_have_text("orders 3 under-replicated")
        expect(console.figure("Under-replicated")).to_have_text(re.compile(r"^3 and \d+ internal$"))
        for route, text in {
            "cluster": "Degraded",
            f"cluster/{victim}": "Unreachable",
            "topics": "3 under-replicated",
            "topics/orders": "after the failover",
            "groups/billing": "Committed",
            "doctor": f"node {victim}",
        }.items():
            console.go(route)
            console.shows(text)
            console.check_accessibility()

        console.go("cluster")
        cluster.restart(victim)
        console.shows("Healthy")


@pytest.mark.slow
@pytest.mark.parametrize("host", ["127.0.0.1", "hub.test"])
def test_behind_the_proxy_of_jupyter(chromium, jupyter, host, monkeypatch):
    monkeypatch.setenv("JUPYTERHUB_SERVICE_PREFIX", "/user/x/")
    origin = f"http://{host}:{jupyter}"
    with headwater.Broker() as broker, open_console(chromium, f"{origin}/user/x/?token=jupyter") as console:
        console.page.goto(origin + broker.console().proxy_path)
        console.click("Topics", "link")
        console.submit("Create topic", {"Name": "orders"}, "Create")
        console.fill({"Start at": "Live tail"})
        expect(console.page.locator(".tail .badge")).to_have_text("Live")
        console.submit("Produce record", {"Value": "through the proxy"}, "Send")
        expect(console.rows).to_contain_text(["through the proxy"])
        assert "through the proxy" in console.download({"Format": "JSON Lines"}).read_text()
        # The proxy decodes these characters in a path.
        with headwater.Admin(broker) as admin:
            admin.alter_group_offsets("a/b?c#d", {("orders", 0): 0})
        console.go("groups/a%2Fb%3Fc%23d")
        expect(console.figure("Lag in records")).to_have_text("1")


@pytest.mark.slow
@pytest.mark.timeout(1800)
def test_ten_thousand_partitions(chromium):
    patience = {"request_timeout_ms": 600_000, "default_api_timeout_ms": 600_000}
    with headwater.Broker(config=QUICK_GROUPS) as broker, headwater.Admin(broker, **patience) as admin:
        admin.create_topic("wide", partitions=10_000)
        with headwater.Producer(broker) as producer:
            producer.produce_many("wide", [f"value-{number}." for number in range(60)], partition=9999)
        admin.alter_group_offsets("readers", {("wide", partition): 0 for partition in range(10_000)})
        with open_console(chromium, broker.console()) as console:
            for route, text in {
                "cluster": "+9,976",
                "topics/wide/partitions": "50 of 10,000",
                "groups/readers": "50 of 10,000",
                "topics/wide": "value-59.",
            }.items():
                console.go(route)
                console.shows(text)
                assert console.page.locator("*").count() < 2000
            console.click("Next")
            console.shows("value-0.")
            # Before the tail, which delays other requests by seconds in an unoptimized build.
            console.submit("Produce record", {"Value": "from the form"}, "Send")

            console.fill({"Start at": "Live tail"})
            expect(console.page.locator(".tail .badge")).to_have_text("Live")
            console.click("Pause")
            with headwater.Producer(broker) as producer:
                producer.produce("wide", "during the pause")
            console.click("Resume")
            expect(console.rows).to_contain_text(["during the pause"])
