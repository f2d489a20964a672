"""A stand-in for Confluent's schema registry, with the rules that Headwater's own lacks.

Each context has its own ids, which are looked up as in Confluent's `getSchemaKeyUsingContexts`. `GET /schemas` returns
at most `schema.search.max.limit` versions, and does not say that it has more.
"""

from __future__ import annotations

import json
import re
import time

from support.stores import Answer, Call, HttpServer

SEARCH_LIMIT = 1000


def context_of(subject: str) -> str:
    return re.match(r"(:\.\w+:)?", subject)[0]


class ConfluentRegistry(HttpServer):
    """`quirk` makes it another product: one with `"strict subjects"`, `"without list"`, `"without pages"`, or
    `"without subjects"` in its schemas.
    """

    def __init__(self, quirk: str | None = None) -> None:
        super().__init__(self._answer)
        self.quirk = quirk
        self.versions: list[dict] = []
        # When each request has arrived.
        self.times: list[float] = []

    def register(self, subject: str, schema: object, **more: object) -> int:
        id = 1 + sum(context_of(one["subject"]) == context_of(subject) for one in self.versions)
        number = 1 + sum(one["subject"] == subject for one in self.versions)
        self.versions.append({"subject": subject, "version": number, "id": id, "schema": json.dumps(schema), **more})
        return id

    def _answer(self, call: Call) -> Answer:
        self.times.append(time.monotonic())
        path = call.path.split("/")[1:]
        query = dict(call.query)
        if path[0] == "contexts" and path[1:]:
            # Confluent's `ContextFilter` moves the context of a URL into the subject.
            context = f":{path[1].strip(':')}:".removeprefix(":.:")
            path = path[2:]
            if path[0] == "subjects" and path[1:]:
                path[1] = context + path[1]
            query["subject"] = context + query.get("subject", "")
        found = self._find(path, query)
        if found is None:
            return 404, {}, b'{"error_code": 40401, "message": "Not found"}'
        return 200, {}, json.dumps(found).encode()

    def _find(self, path: list[str], query: dict[str, str]) -> object:
        offset = 0 if self.quirk == "without pages" else int(query.get("offset", 0))
        versions = sorted(self.versions, key=lambda one: one["subject"])
        match path:
            case ["schemas", "ids", id, *rest] if found := self._by_id(int(id), query.get("subject")):
                schema = {"schema": found["schema"]} if self.quirk == "without subjects" else found
                return [found["subject"]] if rest == ["subjects"] else schema
            case ["schemas"] if self.quirk != "without list":
                if "latestOnly" in query:
                    versions = list({one["subject"]: one for one in versions}.values())
                listed = [one for one in versions if one["subject"].startswith(query.get("subjectPrefix", ""))]
                return listed[offset:][: 2 if self.quirk == "without pages" else SEARCH_LIMIT]
            case ["subjects" | "contexts" as kind]:
                subjects = {one["subject"] for one in versions}
                contexts = {context_of(subject).strip(":") or "." for subject in subjects}
                return sorted(subjects if kind == "subjects" else contexts)[offset:]
            case ["subjects", subject, "versions"]:
                return [one["version"] for one in versions if one["subject"] == subject] or None
            case ["subjects", subject, "versions", number]:
                return next(
                    (one for one in versions if (one["subject"], str(one["version"])) == (subject, number)), None
                )
        return None

    def _by_id(self, id: int, subject: str | None) -> dict | None:
        with_id = [one for one in self.versions if one["id"] == id]
        exact = [one for one in with_id if one["subject"] == subject]
        if subject and self.quirk == "strict subjects":
            return next(iter(exact), None)
        if context := context_of(subject or ""):
            return next((one for one in with_id if context_of(one["subject"]) == context), None)
        in_contexts = [one for one in with_id if one["subject"] == f"{context_of(one['subject'])}{subject}"]
        in_default = [one for one in with_id if not context_of(one["subject"])]
        return next(iter(exact + in_contexts + in_default), None)
