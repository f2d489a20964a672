openapi: 3.1.0
info:
  title: Headwater REST API
  version: "1"
  license: {name: Apache-2.0, identifier: Apache-2.0}
  description: >-
    Writes, reads and administers a Headwater or Apache Kafka cluster. Every call uses the permissions of its caller.
    Timestamps are milliseconds since 1970. A value that is unknown is `null`, and `warnings` says why.
    A server with `--read-only` rejects every change with the status 403 and the code `READ_ONLY`.
    With the header `Headwater-Path-Escape: ~`, a path has `~` in place of `%`, so that no proxy decodes the names in it.
servers: [{url: .}]
security: [{}, {password: []}, {oauth: []}, {token: []}, {link: []}]
tags: [{name: Records}, {name: Topics}, {name: Groups}, {name: Cluster}, {name: Access}, {name: Sessions}, {name: REST Proxy v2}, {name: Schema registry}, {name: Monitoring}]

paths:
  /api/v1/topics/{topic}/records:
    parameters: [$ref: "#/components/parameters/topic"]
    post:
      tags: [Records]
      operationId: produce
      summary: Write records
      description: >-
        Answers after all in-sync replicas have the records. The topic must exist. If a record fails, the status is that of
        its error, and `offsets` in the error shows which records were written.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              required: [records]
              properties:
                records: {type: array, minItems: 1, maxItems: 100000, items: {$ref: "#/components/schemas/NewRecord"}}
                key_format: {enum: &formats [json, avro, protobuf, json-schema, auto, string, short, int, long, float, double, null], description: "Like `value_format`, with the subject `TOPIC-key`."}
                value_format: {enum: *formats, description: "Encodes the values. A format with schemas, such as `auto`, takes JSON and uses the newest version of the subject `TOPIC-value`. If one does not fit, nothing is written."}
      responses:
        "200": {description: All records are stored., content: {application/json: {schema: {$ref: "#/components/schemas/Produced"}}}}
        default: {$ref: "#/components/responses/Error"}
    get:
      tags: [Records]
      operationId: read
      summary: Read or search records
      description: >-
        Returns one page of at most 8 MB, after at most 5 seconds of searching. The server keeps no state. Partitions are
        merged by timestamp, and each keeps its order.
      parameters:
        - $ref: "#/components/parameters/partitions"
        - $ref: "#/components/parameters/start"
        - $ref: "#/components/parameters/end"
        - {name: group, in: query, description: Starts at the offsets that this group has committed. Commits nothing., schema: {type: string}}
        - {name: order, in: query, description: Which records come first., schema: {enum: [oldest, newest], default: oldest}}
        - {name: limit, in: query, description: The maximum number of records., schema: {type: integer, minimum: 1, maximum: 10000, default: 100}}
        - $ref: "#/components/parameters/search"
        - $ref: "#/components/parameters/search_in"
        - $ref: "#/components/parameters/filter"
        - $ref: "#/components/parameters/decode"
        - $ref: "#/components/parameters/key_format"
        - $ref: "#/components/parameters/value_format"
        - $ref: "#/components/parameters/bad_rows"
        - $ref: "#/components/parameters/isolation_level"
      responses:
        "200": {description: A page., content: {application/json: {schema: {$ref: "#/components/schemas/Page"}}}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/topics/{topic}/search:
    parameters: [$ref: "#/components/parameters/topic"]
    post:
      tags: [Records]
      operationId: search
      summary: Read records, with the parameters in the body
      description: The offsets of thousands of partitions are too long for a URL.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              properties:
                partitions: {type: [string, "null"]}
                start: {type: [string, "null"]}
                end: {type: [string, "null"]}
                group: {type: [string, "null"]}
                order: {enum: [oldest, newest]}
                limit: {type: [integer, "null"], minimum: 1, maximum: 10000}
                search: {type: [string, "null"], maxLength: 1000}
                search_in: {enum: [all, key, value, headers]}
                filter: {type: [string, "null"], maxLength: 1000}
                decode: {type: boolean}
                key_format: {enum: *formats}
                value_format: {enum: *formats}
                bad_rows: {enum: [fail, column, null]}
                isolation_level: {enum: [read_committed, read_uncommitted]}
      responses:
        "200": {description: A page., content: {application/json: {schema: {$ref: "#/components/schemas/Page"}}}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/topics/{topic}/tail:
    parameters: [$ref: "#/components/parameters/topic"]
    get:
      tags: [Records]
      operationId: tail
      summary: Follow new records as server-sent events
      description: >-
        Starts at the end of the topic, unless `start` is given. The first event is `start`. Each event without a name has one
        `Record`. The last event is `end`, or `failure` with an `Error`. To continue, send the last `id` in the header
        `Last-Event-ID`, as browsers do. With more than 64 partitions only some events have an id, so records can repeat then.
      parameters:
        - $ref: "#/components/parameters/partitions"
        - $ref: "#/components/parameters/start"
        - {name: limit, in: query, description: Ends after this many records., schema: {type: integer, minimum: 1}}
        - {name: duration, in: query, description: "Ends after this time, at most `10m`. A number is seconds.", schema: {type: string, default: 10m}}
        - $ref: "#/components/parameters/search"
        - $ref: "#/components/parameters/search_in"
        - $ref: "#/components/parameters/filter"
        - $ref: "#/components/parameters/decode"
        - $ref: "#/components/parameters/key_format"
        - $ref: "#/components/parameters/value_format"
        - $ref: "#/components/parameters/bad_rows"
        - $ref: "#/components/parameters/isolation_level"
      responses:
        "200": {description: Events., content: {text/event-stream: {}}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/topics/{topic}/records.{format}:
    parameters:
      - $ref: "#/components/parameters/topic"
      - {name: format, in: path, required: true, description: "`arrow` is an Arrow IPC stream.", schema: {enum: [arrow, parquet, csv, jsonl]}}
    get:
      tags: [Records]
      operationId: download
      summary: Download records as a table
      description: >-
        Has the records that exist when the download begins. If it fails later, the connection breaks before the last chunk,
        which HTTP clients report. Each warning is a header `Headwater-Warning`. Those that arise after the first rows are
        trailers with this name, if the request has `TE: trailers`.
      parameters:
        - $ref: "#/components/parameters/partitions"
        - $ref: "#/components/parameters/start"
        - $ref: "#/components/parameters/end"
        - $ref: "#/components/parameters/search"
        - $ref: "#/components/parameters/search_in"
        - $ref: "#/components/parameters/filter"
        - {name: report, in: query, description: "Appends a line feed and one line of JSON, with `warnings` and `error`. The file is only complete if `error` is null. For browsers, which cannot read trailers.", schema: {type: boolean, default: false}}
        - {name: columns, in: query, description: "Names of columns, separated by commas. With a format, those of the record begin with `__`, and `__fields` selects all fields.", schema: {type: string}}
        - {name: value_format, in: query, description: "Gives the columns of `headwater.scan` with this format and `include_metadata`.", schema: &readAs {anyOf: [$ref: "#/components/schemas/Format", enum: [bytes, csv]]}}
        - {name: key_format, in: query, description: Decodes the keys., schema: *readAs}
        - {name: envelope, in: query, description: Reads the row inside each value., schema: {enum: [auto, none, connect, debezium]}}
        - {name: value_schema, in: query, description: "Turns the fields of JSON values into columns: `infer`, or a schema like `id BIGINT, name STRING`.", schema: {type: string}}
        - {name: exact_text, in: query, description: "Writes all text of CSV exactly. Otherwise, text that a spreadsheet would run as a formula begins with an apostrophe.", schema: {type: boolean, default: false}}
        - {name: encoding, in: query, description: "How CSV and JSON Lines show keys, values and headers. `utf8` fails at bytes that are not text.", schema: {enum: [utf8, base64], default: utf8}}
        - $ref: "#/components/parameters/bad_rows"
        - $ref: "#/components/parameters/isolation_level"
      responses:
        "200":
          description: The table.
          content: {application/vnd.apache.arrow.stream: {}, application/vnd.apache.parquet: {}, text/csv: {}, application/jsonl: {}}
        default: {$ref: "#/components/responses/Error"}

  /api/v1/topics:
    get:
      tags: [Topics]
      operationId: listTopics
      summary: List topics
      responses:
        "200":
          description: All topics, by name.
          content:
            application/json:
              schema:
                type: object
                required: [topics, warnings]
                properties:
                  warnings: {$ref: "#/components/schemas/Warnings"}
                  topics:
                    type: array
                    items:
                      type: object
                      required: [name, internal, partitions, replication_factor, under_replicated, leaderless, records, written, bytes, mirror]
                      properties:
                        name: {type: string}
                        internal: {type: boolean}
                        partitions: {type: integer}
                        replication_factor: {type: integer}
                        under_replicated: {type: integer}
                        leaderless: {type: integer}
                        records: {type: [integer, "null"], description: "Retained offsets, including transaction markers and compacted records."}
                        written: {type: [integer, "null"], description: The sum of the end offsets.}
                        mirror: {$ref: "#/components/schemas/Mirror"}
                        bytes: {type: [integer, "null"], description: The size on the leaders. Needs `describe` on the cluster.}
        default: {$ref: "#/components/responses/Error"}
    post:
      tags: [Topics]
      operationId: createTopic
      summary: Create a topic
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              required: [name]
              properties:
                name: {type: string}
                partitions: {type: [integer, "null"], minimum: 1, description: "Default: that of the cluster."}
                replication_factor: {type: [integer, "null"], minimum: 1, description: "Default: that of the cluster."}
                configs: {type: object, additionalProperties: {type: [string, number, boolean]}}
      responses:
        "201":
          description: Created.
          content:
            application/json:
              schema:
                type: object
                required: [name, partitions, replication_factor]
                properties: {name: {type: string}, partitions: {type: integer}, replication_factor: {type: integer}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/topics/{topic}:
    parameters: [$ref: "#/components/parameters/topic"]
    get:
      tags: [Topics]
      operationId: describeTopic
      summary: Describe the partitions of a topic
      responses:
        "200":
          description: The topic.
          content:
            application/json:
              schema:
                type: object
                required: [name, id, internal, partitions, retention_holds, mirror, warnings]
                properties:
                  retention_holds:
                    type: array
                    description: The expired records that wait for the groups in `retention.groups`. Empty unless the user may describe the cluster.
                    items:
                      type: object
                      required: [group, bytes]
                      properties: {group: {type: string}, bytes: {type: integer}}
                  mirror: {$ref: "#/components/schemas/Mirror"}
                  name: {type: string}
                  id: {type: string}
                  internal: {type: boolean}
                  warnings: {$ref: "#/components/schemas/Warnings"}
                  partitions:
                    type: array
                    items:
                      allOf: [$ref: "#/components/schemas/Replicas"]
                      required: [start_offset, end_offset, bytes]
                      properties:
                        start_offset: {type: [integer, "null"]}
                        end_offset: {type: [integer, "null"]}
                        bytes: {type: [integer, "null"]}
        default: {$ref: "#/components/responses/Error"}
    patch:
      tags: [Topics]
      operationId: addPartitions
      summary: Raise the number of partitions
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object, additionalProperties: false, required: [partitions], properties: {partitions: {type: integer, minimum: 1, description: The new total.}}}
      responses: &done
        "204": {description: Done.}
        default: {$ref: "#/components/responses/Error"}
    delete: {tags: [Topics], operationId: deleteTopic, summary: Delete a topic and its records, responses: *done}
  /api/v1/topics/{topic}/configs:
    parameters: [$ref: "#/components/parameters/topic"]
    get:
      tags: [Topics]
      operationId: describeTopicConfigs
      summary: List the settings of a topic
      responses: &configs
        "200": {description: "All settings, by name.", content: {application/json: {schema: {$ref: "#/components/schemas/Configs"}}}}
        default: {$ref: "#/components/responses/Error"}
    patch:
      tags: [Topics]
      operationId: alterTopicConfigs
      summary: Change settings of a topic
      requestBody: &changes
        required: true
        description: New values by name. `null` restores the default. A setting in `.ms` also takes a duration like `7d`.
        content: {application/json: {schema: {type: object, additionalProperties: {type: [string, number, boolean, "null"]}}}}
      responses: *done
  /api/v1/cleanup-policies:
    get:
      tags: [Topics]
      operationId: listCleanupPolicies
      summary: Find out which topics are compacted
      responses:
        "200":
          description: The `cleanup.policy` of each topic whose settings the caller may see.
          content: {application/json: {schema: {type: object, required: [topics], properties: {topics: {type: object, additionalProperties: {type: string}}}}}}
        default: {$ref: "#/components/responses/Error"}

  /api/v1/groups:
    get:
      tags: [Groups]
      operationId: listGroups
      summary: List groups of all types with their lag
      responses:
        "200":
          description: All groups, by id.
          content:
            application/json:
              schema:
                type: object
                required: [groups, warnings]
                properties:
                  warnings: {$ref: "#/components/schemas/Warnings"}
                  groups:
                    type: array
                    items:
                      allOf: [$ref: "#/components/schemas/TotalLag"]
                      required: [id, type, state, members, topics]
                      properties:
                        id: {type: string}
                        type: &groupType {enum: [classic, consumer, share, streams, unknown]}
                        state: {type: string}
                        members: {type: [integer, "null"]}
                        topics: {type: array, items: {type: string}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/groups/{group}:
    parameters: [$ref: "#/components/parameters/group"]
    get:
      tags: [Groups]
      operationId: describeGroup
      summary: Describe the members and the lag of a group
      responses:
        "200":
          description: The group.
          content:
            application/json:
              schema:
                allOf: [$ref: "#/components/schemas/TotalLag"]
                required: [id, type, epoch, state, protocol, coordinator, given_up, members, offsets, warnings]
                properties:
                  id: {type: string}
                  state: {type: string, examples: [Stable, Empty, PreparingRebalance, CompletingRebalance, Assigning, Reconciling]}
                  type: *groupType
                  epoch: {type: [integer, "null"], description: Null for a classic group.}
                  protocol: {type: string, description: The assignor.}
                  given_up:
                    type: [object, "null"]
                    description: The records that a share group has finished without accepting them, since its last reset. Null for other groups, and on Apache Kafka.
                    required: [dead_letters, dropped, removed, last_at_ms]
                    properties:
                      dead_letters: {type: integer, description: Written to the dead-letter topic and not sent back.}
                      dropped: {type: integer, description: Given up without a dead letter.}
                      removed: {type: integer, description: Removed by retention or compaction.}
                      last_at_ms: {type: [integer, "null"]}
                  coordinator: {type: [integer, "null"]}
                  warnings: {$ref: "#/components/schemas/Warnings"}
                  members:
                    type: array
                    items:
                      type: object
                      required: [id, instance_id, client_id, host, type, epoch, assignment, target_assignment]
                      properties:
                        id: {type: string}
                        instance_id: {type: [string, "null"]}
                        client_id: {type: string}
                        host: {type: string}
                        type: *groupType
                        epoch: {type: [integer, "null"]}
                        assignment: {type: array, items: {$ref: "#/components/schemas/Partition"}}
                        target_assignment: {type: [array, "null"], items: {$ref: "#/components/schemas/Partition"}, description: The partitions after the current rebalance. Null in classic and share groups.}
                  offsets:
                    type: array
                    items:
                      allOf: [$ref: "#/components/schemas/Partition", $ref: "#/components/schemas/Lag"]
                      required: [committed, start_offset, end_offset, missed, member, members]
                      properties:
                        missed: {type: integer}
                        committed: {type: [integer, "null"], description: "In a share group, the oldest unfinished record."}
                        start_offset: {type: [integer, "null"]}
                        end_offset: {type: [integer, "null"]}
                        member: {type: [string, "null"], description: Null in a share group.}
                        members: {type: integer, description: How many members read the partition.}
        default: {$ref: "#/components/responses/Error"}
    delete: {tags: [Groups], operationId: deleteGroup, summary: Delete a group that has no members, responses: *done}
  /api/v1/groups/{group}/offsets:
    parameters: [$ref: "#/components/parameters/group"]
    get:
      tags: [Groups]
      operationId: committedOffsets
      summary: List the committed offsets
      responses:
        "200": {description: Empty for an unknown group., content: {application/json: {schema: {$ref: "#/components/schemas/Offsets"}}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      tags: [Groups]
      operationId: commitOffsets
      summary: Commit offsets
      description: Creates the group if needed. It must have no members. A share group gets the offsets as start offsets, and delivers all later records again.
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/Offsets"}}}}
      responses: *done
  /api/v1/groups/{group}/configs:
    parameters: [$ref: "#/components/parameters/group"]
    get: {tags: [Groups], operationId: describeGroupConfigs, summary: List the settings of a group, responses: *configs}
    patch:
      tags: [Groups]
      operationId: alterGroupConfigs
      summary: Change settings of a group
      description: The group does not have to exist yet.
      requestBody: *changes
      responses: *done
  /api/v1/groups/{group}/reset:
    parameters: [$ref: "#/components/parameters/group"]
    post:
      tags: [Groups]
      operationId: resetOffsets
      summary: Move a group to another place in a topic
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              required: [topic, to]
              properties:
                topic: {type: string}
                to: {type: string, description: "Like the parameter `start`, for example the `next` of a page. Offsets by partition move only those partitions."}
                partitions: {type: [string, "null"], description: "Separated by commas. Default: all."}
                preview: {type: boolean, default: false, description: Changes nothing.}
      responses:
        "200":
          description: The old and the new offsets.
          content:
            application/json:
              schema:
                type: object
                required: [offsets]
                properties:
                  offsets:
                    type: array
                    items:
                      allOf: [$ref: "#/components/schemas/Partition"]
                      required: [previous, offset, end_offset]
                      properties: {previous: {type: [integer, "null"]}, offset: {type: integer}, end_offset: {type: integer}}
        default: {$ref: "#/components/responses/Error"}

  /api/v1/cluster:
    get:
      tags: [Cluster]
      operationId: clusterHealth
      summary: Get the health of the cluster and its nodes
      description: The same as `headwater cluster status --json`. Answers within 4 seconds, whichever nodes are down.
      responses:
        "200":
          description: The health.
          content:
            application/json:
              schema:
                type: object
                required: [verdict, reasons, nodes]
                properties:
                  verdict: {enum: [healthy, unknown, degraded, unavailable]}
                  reasons: {type: array, items: {type: string}}
                  missing_permission: {type: [string, "null"], description: "Without it, the check is incomplete, which is the last of the reasons."}
                  nodes: {type: array, items: {type: object, required: [id, address, state, rack, controller, voter]}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/partitions:
    get:
      tags: [Cluster]
      operationId: listPartitions
      summary: List the leaders and replicas of all partitions
      responses:
        "200":
          description: All topics, by name.
          content:
            application/json:
              schema:
                type: object
                required: [topics]
                properties:
                  topics:
                    type: array
                    items:
                      type: object
                      required: [name, internal, partitions]
                      properties:
                        name: {type: string}
                        internal: {type: boolean}
                        partitions: {type: array, items: {$ref: "#/components/schemas/Replicas"}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/nodes/{node}/configs:
    parameters: [{name: node, in: path, required: true, description: "A node id, or `default` for all nodes.", schema: {type: string, pattern: "^([0-9]+|default)$"}}]
    get: {tags: [Cluster], operationId: describeNodeConfigs, summary: List the settings of a node, responses: *configs}
    patch: {tags: [Cluster], operationId: alterNodeConfigs, summary: Change settings of a node, requestBody: *changes, responses: *done}
  /api/v1/nodes/{node}/disks:
    parameters: [{name: node, in: path, required: true, schema: {type: integer}, example: 1}]
    get:
      tags: [Cluster]
      operationId: listDisks
      summary: Get the disk space of a node
      responses:
        "200":
          description: One entry for each data directory.
          content:
            application/json:
              schema:
                type: object
                required: [disks]
                properties:
                  disks:
                    type: array
                    items:
                      type: object
                      required: [path, total_bytes, free_bytes, replica_bytes, error]
                      properties:
                        path: {type: string}
                        total_bytes: {type: [integer, "null"]}
                        free_bytes: {type: [integer, "null"]}
                        replica_bytes: {type: [integer, "null"]}
                        error: {type: [string, "null"], description: Why the directory is offline.}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/transactions:
    get:
      tags: [Cluster]
      operationId: listTransactions
      summary: List open transactions
      responses:
        "200":
          description: The oldest first.
          content:
            application/json:
              schema:
                type: object
                required: [transactions, warnings]
                properties:
                  warnings: {$ref: "#/components/schemas/Warnings"}
                  transactions:
                    type: array
                    items:
                      type: object
                      required: [id, state, producer_id, age_seconds, timeout_seconds, partitions]
                      properties:
                        id: {type: string}
                        state: {type: string}
                        producer_id: {type: integer}
                        age_seconds: {type: number}
                        timeout_seconds: {type: number}
                        partitions: {type: array, items: {$ref: "#/components/schemas/Partition"}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/doctor:
    get:
      tags: [Cluster]
      operationId: doctor
      summary: Find problems and their remedies
      description: The same as `headwater doctor --json` on the machine of the HTTP server.
      parameters: [{name: observe, in: query, description: "How long to watch groups for rebalances and commits, at most `30s`. A number is seconds.", schema: {type: string, default: 5s}}]
      responses:
        "200":
          description: Causes come before their effects.
          content:
            application/json:
              schema:
                type: object
                required: [findings, passed, skipped]
                properties:
                  passed: {type: array, items: {type: string}}
                  skipped: {type: array, items: {type: string}}
                  findings:
                    type: array
                    items:
                      type: object
                      required: [severity, kind, problem, remedy]
                      properties: {severity: {enum: [warning, error]}, kind: {type: string}, problem: {type: string}, remedy: {type: string}}
        default: {$ref: "#/components/responses/Error"}

  /api/v1/users:
    get:
      tags: [Access]
      operationId: listUsers
      summary: List the users that have a SCRAM password
      responses:
        "200":
          description: All users, by name.
          content:
            application/json:
              schema:
                type: object
                required: [users]
                properties:
                  users:
                    type: array
                    items: {type: object, required: [name, mechanisms], properties: {name: {type: string}, mechanisms: {type: array, items: {type: string}}}}
        default: {$ref: "#/components/responses/Error"}
  /api/v1/users/{user}:
    parameters: [{name: user, in: path, required: true, schema: {type: string}}]
    put:
      tags: [Access]
      operationId: setPassword
      summary: Create a user, or change the password
      requestBody:
        required: true
        content: {application/json: {schema: {type: object, additionalProperties: false, required: [password], properties: {password: {type: string, minLength: 1}}}}}
      responses: *done
    delete: {tags: [Access], operationId: deleteUser, summary: Delete a user, description: The ACLs and quotas of the user remain., responses: *done}
  /api/v1/acls:
    get:
      tags: [Access]
      operationId: listAcls
      summary: List ACLs
      description: Fails with `SECURITY_DISABLED` if the cluster has no authorizer.
      responses:
        "200":
          description: All ACLs.
          content: {application/json: {schema: {type: object, required: [acls], properties: {acls: {type: array, items: {$ref: "#/components/schemas/Acl"}}}}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      tags: [Access]
      operationId: createAcl
      summary: Create an ACL
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/Acl"}}}}
      responses: *done
    delete:
      tags: [Access]
      operationId: deleteAcl
      summary: Delete one ACL
      parameters:
        - {name: principal, in: query, required: true, schema: {type: string}}
        - {name: operation, in: query, required: true, schema: {type: string}}
        - {name: resource_type, in: query, required: true, schema: {type: string}}
        - {name: resource_name, in: query, required: true, schema: {type: string}}
        - {name: pattern_type, in: query, schema: {type: string, default: literal}}
        - {name: permission, in: query, schema: {type: string, default: allow}}
        - {name: host, in: query, schema: {type: string, default: "*"}}
      responses: *done
  /api/v1/quotas:
    get:
      tags: [Access]
      operationId: listQuotas
      summary: List quotas
      responses:
        "200":
          description: All quotas.
          content: {application/json: {schema: {type: object, required: [quotas], properties: {quotas: {type: array, items: {$ref: "#/components/schemas/Quota"}}}}}}
        default: {$ref: "#/components/responses/Error"}
    patch:
      tags: [Access]
      operationId: alterQuotas
      summary: Set or remove quotas
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/Quota"}}}}
      responses: *done

  /api/v1/session:
    get:
      tags: [Sessions]
      operationId: describeSession
      summary: Describe the caller and the server
      description: "Without credentials, a server that needs them answers with `LOGIN_REQUIRED`, `TOKEN_REQUIRED` or `LOGIN_UNAVAILABLE`."
      responses:
        "200":
          description: The caller is accepted.
          content:
            application/json:
              schema:
                type: object
                required: [user, version, bootstrap_servers, secured, read_only]
                properties:
                  user: {type: [string, "null"], description: The name of a caller who has logged in with a password.}
                  version: {type: string}
                  bootstrap_servers: {type: [string, "null"], description: "`null` for an embedded broker without a port."}
                  read_only: {type: boolean, description: Whether the server rejects changes.}
                  secured: {type: boolean, description: Whether Kafka clients need TLS or SASL.}
        default: {$ref: "#/components/responses/Error"}
    post:
      tags: [Sessions]
      operationId: createToken
      summary: Exchange credentials for a token
      description: >-
        The token works on this server only, and only while the credentials are valid. A token that is created with another
        one lasts at most one minute, for use in a link.
      responses:
        "200":
          description: The token.
          content: {application/json: {schema: {type: object, required: [token, seconds], properties: {token: {type: string}, seconds: {type: integer}}}}}
        default: {$ref: "#/components/responses/Error"}
    delete: {tags: [Sessions], operationId: deleteToken, summary: Revoke the token of this request, responses: *done}

  /brokers:
    get:
      tags: [REST Proxy v2]
      operationId: v2Brokers
      summary: List the ids of the brokers
      responses:
        "200": {description: The ids., content: {application/vnd.kafka.v2+json: {schema: {type: object, required: [brokers], properties: {brokers: {type: array, items: {type: integer}}}}}}}
        default: {$ref: "#/components/responses/Error"}
  /topics:
    get:
      tags: [REST Proxy v2]
      operationId: v2Topics
      summary: List the names of the topics
      responses:
        "200": {description: The names., content: {application/vnd.kafka.v2+json: {schema: {type: array, items: {type: string}}}}}
        default: {$ref: "#/components/responses/Error"}
  /topics/{topic}:
    parameters: [$ref: "#/components/parameters/topic"]
    get:
      tags: [REST Proxy v2]
      operationId: v2Topic
      summary: Describe a topic
      responses:
        "200":
          description: The topic.
          content:
            application/vnd.kafka.v2+json:
              schema:
                type: object
                required: [name, configs, partitions]
                properties:
                  name: {type: string}
                  configs: {type: object, additionalProperties: {type: [string, "null"]}}
                  partitions: {type: array, items: {$ref: "#/components/schemas/V2Partition"}}
        default: {$ref: "#/components/responses/Error"}
    post:
      tags: [REST Proxy v2]
      operationId: v2Produce
      summary: Write records
      description: Answers after all in-sync replicas have the records. Creates the topic if the cluster does that for producers.
      requestBody: &v2records
        required: true
        description: Keys and values are any JSON, or Base64 strings with the binary content type.
        content:
          application/vnd.kafka.json.v2+json: {schema: {$ref: "#/components/schemas/V2Records"}}
          application/vnd.kafka.binary.v2+json: {schema: {$ref: "#/components/schemas/V2Records"}}
      responses: &v2produced
        "200": {description: All records are stored., content: {application/vnd.kafka.v2+json: {schema: {$ref: "#/components/schemas/Produced"}}}}
        default: {$ref: "#/components/responses/Error"}
  /topics/{topic}/partitions:
    parameters: [$ref: "#/components/parameters/topic"]
    get:
      tags: [REST Proxy v2]
      operationId: v2Partitions
      summary: Describe the partitions of a topic
      responses:
        "200": {description: The partitions., content: {application/vnd.kafka.v2+json: {schema: {type: array, items: {$ref: "#/components/schemas/V2Partition"}}}}}
        default: {$ref: "#/components/responses/Error"}
  /topics/{topic}/partitions/{partition}:
    parameters: [$ref: "#/components/parameters/topic", $ref: "#/components/parameters/partition"]
    get:
      tags: [REST Proxy v2]
      operationId: v2Partition
      summary: Describe a partition
      responses:
        "200": {description: The partition., content: {application/vnd.kafka.v2+json: {schema: {$ref: "#/components/schemas/V2Partition"}}}}
        default: {$ref: "#/components/responses/Error"}
    post: {tags: [REST Proxy v2], operationId: v2ProduceToPartition, summary: Write records to one partition, requestBody: *v2records, responses: *v2produced}
  /topics/{topic}/partitions/{partition}/offsets:
    parameters: [$ref: "#/components/parameters/topic", $ref: "#/components/parameters/partition"]
    get:
      tags: [REST Proxy v2]
      operationId: v2Offsets
      summary: Get the first offset and the end of a partition
      responses:
        "200":
          description: The offsets.
          content:
            application/vnd.kafka.v2+json:
              schema: {type: object, required: [beginning_offset, end_offset], properties: {beginning_offset: {type: integer}, end_offset: {type: integer}}}
        default: {$ref: "#/components/responses/Error"}

  /subjects:
    get:
      tags: [Schema registry]
      operationId: listSubjects
      summary: List subjects
      parameters: [$ref: "#/components/parameters/schema_subjectPrefix", $ref: "#/components/parameters/schema_deleted", $ref: "#/components/parameters/schema_deletedOnly", $ref: "#/components/parameters/schema_offset", $ref: "#/components/parameters/schema_limit"]
      responses: &registry-answer {"200": {description: As in Confluent's API., content: {application/vnd.schemaregistry.v1+json: {}, application/json: {}}}, default: {$ref: "#/components/responses/Error"}}
  /subjects/{subject}:
    parameters: [$ref: "#/components/parameters/schema_subject"]
    post:
      tags: [Schema registry]
      operationId: lookUpSchema
      summary: Look up a schema
      parameters: [$ref: "#/components/parameters/schema_normalize", $ref: "#/components/parameters/schema_deleted", $ref: "#/components/parameters/schema_format"]
      requestBody: &registry-schema {required: true, content: {application/json: {schema: {type: object, required: [schema], properties: {schema: {type: string, description: The text.}, schemaType: {enum: [AVRO, PROTOBUF, JSON, null], description: The default is Avro.}, references: {description: "A list of `name`, `subject` and `version`."}}}}}}
      responses: *registry-answer
    delete:
      tags: [Schema registry]
      operationId: deleteSubject
      summary: Delete a subject
      parameters: [$ref: "#/components/parameters/schema_permanent"]
      responses: *registry-answer
  /subjects/{subject}/metadata:
    parameters: [$ref: "#/components/parameters/schema_subject"]
    get:
      tags: [Schema registry]
      operationId: findVersionByItsMetadata
      summary: Find a version by its metadata
      parameters: [$ref: "#/components/parameters/schema_key", $ref: "#/components/parameters/schema_value", $ref: "#/components/parameters/schema_deleted"]
      responses: *registry-answer
  /subjects/{subject}/versions:
    parameters: [$ref: "#/components/parameters/schema_subject"]
    get:
      tags: [Schema registry]
      operationId: listVersions
      summary: List versions
      parameters: [$ref: "#/components/parameters/schema_deleted", $ref: "#/components/parameters/schema_deletedOnly", $ref: "#/components/parameters/schema_offset", $ref: "#/components/parameters/schema_limit"]
      responses: *registry-answer
    post:
      tags: [Schema registry]
      operationId: registerSchema
      summary: Register a schema
      parameters: [$ref: "#/components/parameters/schema_normalize"]
      requestBody: *registry-schema
      responses: *registry-answer
  /subjects/{subject}/versions/{version}:
    parameters: [$ref: "#/components/parameters/schema_subject", $ref: "#/components/parameters/schema_version"]
    get:
      tags: [Schema registry]
      operationId: getVersion
      summary: Get a version
      parameters: [$ref: "#/components/parameters/schema_deleted", $ref: "#/components/parameters/schema_format"]
      responses: *registry-answer
    delete:
      tags: [Schema registry]
      operationId: deleteVersion
      summary: Delete a version
      parameters: [$ref: "#/components/parameters/schema_permanent"]
      responses: *registry-answer
  /subjects/{subject}/versions/{version}/schema:
    parameters: [$ref: "#/components/parameters/schema_subject", $ref: "#/components/parameters/schema_version"]
    get:
      tags: [Schema registry]
      operationId: getTextOfVersion
      summary: Get the text of a version
      parameters: [$ref: "#/components/parameters/schema_deleted", $ref: "#/components/parameters/schema_format"]
      responses: *registry-answer
  /subjects/{subject}/versions/{version}/referencedby:
    parameters: [$ref: "#/components/parameters/schema_subject", $ref: "#/components/parameters/schema_version"]
    get:
      tags: [Schema registry]
      operationId: listIdsThatReferToVersion
      summary: List the ids that refer to a version
      responses: *registry-answer
  /schemas:
    get:
      tags: [Schema registry]
      operationId: listSchemas
      summary: List schemas
      parameters: [$ref: "#/components/parameters/schema_subjectPrefix", $ref: "#/components/parameters/schema_deleted", $ref: "#/components/parameters/schema_latestOnly", $ref: "#/components/parameters/schema_offset", $ref: "#/components/parameters/schema_limit"]
      responses: *registry-answer
  /schemas/types:
    get:
      tags: [Schema registry]
      operationId: listSchemaFormats
      summary: List schema formats
      responses: *registry-answer
  /schemas/ids/{id}:
    parameters: [$ref: "#/components/parameters/schema_id"]
    get:
      tags: [Schema registry]
      operationId: getSchemaById
      summary: Get a schema by id
      parameters: [$ref: "#/components/parameters/schema_format", $ref: "#/components/parameters/schema_fetchMaxId"]
      responses: *registry-answer
  /schemas/ids/{id}/schema:
    parameters: [$ref: "#/components/parameters/schema_id"]
    get:
      tags: [Schema registry]
      operationId: getTextOfSchema
      summary: Get the text of a schema
      parameters: [$ref: "#/components/parameters/schema_format"]
      responses: *registry-answer
  /schemas/ids/{id}/subjects:
    parameters: [$ref: "#/components/parameters/schema_id"]
    get:
      tags: [Schema registry]
      operationId: listSubjectsOfSchema
      summary: List the subjects of a schema
      parameters: [$ref: "#/components/parameters/schema_deleted"]
      responses: *registry-answer
  /schemas/ids/{id}/versions:
    parameters: [$ref: "#/components/parameters/schema_id"]
    get:
      tags: [Schema registry]
      operationId: listVersionsOfSchema
      summary: List the versions of a schema
      parameters: [$ref: "#/components/parameters/schema_deleted"]
      responses: *registry-answer
  /schemas/guids/{guid}:
    parameters: [$ref: "#/components/parameters/schema_guid"]
    get:
      tags: [Schema registry]
      operationId: getSchemaByGuid
      summary: Get a schema by GUID
      parameters: [$ref: "#/components/parameters/schema_format"]
      responses: *registry-answer
  /schemas/guids/{guid}/ids:
    parameters: [$ref: "#/components/parameters/schema_guid"]
    get:
      tags: [Schema registry]
      operationId: getIdOfGuid
      summary: Get the id of a GUID
      responses: *registry-answer
  /compatibility/subjects/{subject}/versions:
    parameters: [$ref: "#/components/parameters/schema_subject"]
    post:
      tags: [Schema registry]
      operationId: checkSchemaAgainstSubject
      summary: Check a schema against a subject
      parameters: [$ref: "#/components/parameters/schema_verbose"]
      requestBody: *registry-schema
      responses: *registry-answer
  /compatibility/subjects/{subject}/versions/{version}:
    parameters: [$ref: "#/components/parameters/schema_subject", $ref: "#/components/parameters/schema_version"]
    post:
      tags: [Schema registry]
      operationId: checkSchemaAgainstVersion
      summary: Check a schema against a version
      parameters: [$ref: "#/components/parameters/schema_verbose"]
      requestBody: *registry-schema
      responses: *registry-answer
  /config:
    get:
      tags: [Schema registry]
      operationId: showCompatibilityOfRegistry
      summary: Show the compatibility of the registry
      responses: *registry-answer
    put:
      tags: [Schema registry]
      operationId: setCompatibilityOfRegistry
      summary: Set the compatibility of the registry
      requestBody: &registry-config {required: true, content: {application/json: {schema: {type: object, properties: {compatibility: {type: [string, "null"], description: "A level, such as `BACKWARD`."}, compatibilityPolicy: {type: [string, "null"], description: "`STRICT` or `LENIENT`."}}}}}}
      responses: *registry-answer
    delete:
      tags: [Schema registry]
      operationId: resetCompatibilityOfRegistry
      summary: Reset the compatibility of the registry
      responses: *registry-answer
  /config/{subject}:
    parameters: [$ref: "#/components/parameters/schema_subject"]
    get:
      tags: [Schema registry]
      operationId: showCompatibilityOfSubject
      summary: Show the compatibility of a subject
      parameters: [$ref: "#/components/parameters/schema_defaultToGlobal"]
      responses: *registry-answer
    put:
      tags: [Schema registry]
      operationId: setCompatibilityOfSubject
      summary: Set the compatibility of a subject
      requestBody: *registry-config
      responses: *registry-answer
    delete:
      tags: [Schema registry]
      operationId: resetCompatibilityOfSubject
      summary: Reset the compatibility of a subject
      responses: *registry-answer
  /mode:
    get:
      tags: [Schema registry]
      operationId: showModeOfRegistry
      summary: Show the mode of the registry
      responses: *registry-answer
    put:
      tags: [Schema registry]
      operationId: setModeOfRegistry
      summary: Set the mode of the registry
      parameters: [$ref: "#/components/parameters/schema_force"]
      requestBody: &registry-mode {required: true, content: {application/json: {schema: {type: object, required: [mode], properties: {mode: {type: string, description: "`READWRITE`, `READONLY`, `READONLY_OVERRIDE` or `IMPORT`."}}}}}}
      responses: *registry-answer
    delete:
      tags: [Schema registry]
      operationId: resetModeOfRegistry
      summary: Reset the mode of the registry
      responses: *registry-answer
  /mode/{subject}:
    parameters: [$ref: "#/components/parameters/schema_subject"]
    get:
      tags: [Schema registry]
      operationId: showModeOfSubject
      summary: Show the mode of a subject
      parameters: [$ref: "#/components/parameters/schema_defaultToGlobal"]
      responses: *registry-answer
    put:
      tags: [Schema registry]
      operationId: setModeOfSubject
      summary: Set the mode of a subject
      parameters: [$ref: "#/components/parameters/schema_force"]
      requestBody: *registry-mode
      responses: *registry-answer
    delete:
      tags: [Schema registry]
      operationId: resetModeOfSubject
      summary: Reset the mode of a subject
      responses: *registry-answer
  /contexts:
    get:
      tags: [Schema registry]
      operationId: listContexts
      summary: List contexts
      responses: *registry-answer
  /metrics:
    get:
      tags: [Monitoring]
      operationId: metrics
      summary: Get the metrics for Prometheus
      responses:
        "200": {description: The metrics., content: {text/plain: {}}}
        default: {$ref: "#/components/responses/Error"}
  /health/live:
    get:
      tags: [Monitoring]
      operationId: live
      summary: Check that the process answers, also during its start
      security: []
      responses: &health
        "200": {description: It does., content: {application/json: {schema: {type: object, required: [status], properties: {status: {const: ok}}}}}}
        default: {$ref: "#/components/responses/Error"}
  /health/ready:
    get: {tags: [Monitoring], operationId: ready, summary: Check that the node serves clients and has caught up, security: [], responses: *health}

components:
  securitySchemes:
    password: {type: http, scheme: basic, description: The name and password of a Kafka user.}
    oauth: {type: http, scheme: bearer, description: A token for SASL/OAUTHBEARER.}
    token: {type: apiKey, in: header, name: Headwater-Token, description: "From `POST /api/v1/session`, or from the link that the console prints."}
    link: {type: apiKey, in: query, name: token, description: "The same token, for programs that only take a URL."}
  parameters:
    topic: {name: topic, in: path, required: true, schema: {type: string, pattern: "^[a-zA-Z0-9._-]{1,249}$"}, example: orders}
    group: {name: group, in: path, required: true, schema: {type: string}, example: billing}
    partition: {name: partition, in: path, required: true, schema: {type: integer, minimum: 0}, example: 0}
    partitions: {name: partitions, in: query, description: "Separated by commas. Default: all.", schema: {type: string}}
    start:
      name: start
      in: query
      description: "`earliest`, `latest`, an offset, `-5` for five before the end, offsets by partition like `0:17,1:4`, the `next` of a page, a time like `2026-07-01T12:00:00Z`, or `@MILLISECONDS`. A time applies to each record; one whose records have expired is an error."
      schema: {type: string}
    end: {name: end, in: query, description: "Like `start`, but exclusive.", schema: {type: string}}
    search: {name: search, in: query, description: "Only records that contain this text, in upper or lower case. Escapes in JSON are resolved first.", schema: {type: string, maxLength: 1000}}
    decode: {name: decode, in: query, description: "Adds `decoded` to records that have a schema, and searches that instead of their bytes.", schema: {type: boolean, default: false}}
    filter: {name: filter, in: query, description: "Only records whose JSON meets these conditions, such as `customer.city = Oslo and price >= 10`. Implies `decode`.", schema: {type: string, maxLength: 1000}}
    key_format: {name: key_format, in: query, description: "Decodes the keys in this format instead of `auto`. Implies `decode`.", schema: {$ref: "#/components/schemas/Format"}}
    value_format: {name: value_format, in: query, description: "The same for the values.", schema: {$ref: "#/components/schemas/Format"}}
    search_in: {name: search_in, in: query, description: Where to search., schema: {enum: [all, key, value, headers], default: all}}
    bad_rows:
      name: bad_rows
      in: query
      description: >-
        What to do with a key or value that cannot be decoded. `column` keeps the record with the reason, in `decoded.error`
        or in the column `__value_error` of a table. It is the default with `decode`, and if inference finds bad values.
      schema: {enum: [fail, column]}
    isolation_level: {name: isolation_level, in: query, description: Whether to hide open and aborted transactions., schema: {enum: [read_committed, read_uncommitted], default: read_committed}}
    schema_subject: {name: subject, in: path, required: true, schema: {type: string}, example: "orders-value"}
    schema_version: {name: version, in: path, required: true, schema: {type: string}, example: "latest"}
    schema_id: {name: id, in: path, required: true, schema: {type: string}, example: "1"}
    schema_guid: {name: guid, in: path, required: true, schema: {type: string}, example: "095d71cf-1255-6b9d-5e33-0ad575b3df5d"}
    schema_subjectPrefix: {name: subjectPrefix, in: query, description: "Only subjects that start with this.", schema: {type: string}}
    schema_deleted: {name: deleted, in: query, description: "`true` includes deleted versions.", schema: {type: string}}
    schema_deletedOnly: {name: deletedOnly, in: query, description: "`true` lists only what is deleted.", schema: {type: string}}
    schema_offset: {name: offset, in: query, description: "How many items to skip.", schema: {type: string}}
    schema_limit: {name: limit, in: query, description: "How many items to return.", schema: {type: string}}
    schema_normalize: {name: normalize, in: query, description: "`true` sorts everything whose order has no meaning.", schema: {type: string}}
    schema_format: {name: format, in: query, description: "`serialized` returns Protobuf as a file descriptor in base64, and `resolved` returns Avro with the types of its references.", schema: {type: string}}
    schema_permanent: {name: permanent, in: query, description: "`true` removes what is already deleted.", schema: {type: string}}
    schema_key: {name: key, in: query, description: "The name of a property.", schema: {type: string}}
    schema_value: {name: value, in: query, description: "Its value.", schema: {type: string}}
    schema_latestOnly: {name: latestOnly, in: query, description: "`true` lists one version of each subject.", schema: {type: string}}
    schema_fetchMaxId: {name: fetchMaxId, in: query, description: "`true` adds the highest id.", schema: {type: string}}
    schema_verbose: {name: verbose, in: query, description: "`true` adds the reasons.", schema: {type: string}}
    schema_defaultToGlobal: {name: defaultToGlobal, in: query, description: "`true` falls back to the setting of the registry.", schema: {type: string}}
    schema_force: {name: force, in: query, description: "`true` imports although there are schemas, or takes over the topic of another registry.", schema: {type: string}}
  responses:
    Error: {description: The call has failed., content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}}
  schemas:
    Error:
      type: object
      required: [status, error_code, code, message, hint]
      properties:
        status: {type: integer, description: The HTTP status.}
        error_code: {type: integer, description: "The number that REST Proxy uses, such as 40401; otherwise the status."}
        code: {type: string, description: "Kafka's name, such as `TOPIC_AUTHORIZATION_FAILED`, or one of this server."}
        message: {type: string, description: What went wrong.}
        hint: {type: string, description: What to do.}
    Warnings: {type: array, items: {type: string}, description: Why parts of the answer are missing.}
    Mirror:
      type: [object, "null"]
      description: The state of a topic that is or was a copy of another one, or is read-only. Null for other topics.
      required: [topic, source_topic, source_cluster_id, state, continuous, lag, report_age_ms, recovery_point, stopped_groups, stopped_topics, partitions]
      properties:
        topic: {type: string}
        source_topic: {type: string, description: Empty for a read-only topic that is no copy.}
        source_cluster_id: {type: string}
        schema_problems: {type: array, items: {type: string}, description: How the registry differs from that of the source.}
        state: {enum: [mirroring, promoting, promoted, read_only]}
        continuous: {type: boolean, description: Whether a copier should be running at all times.}
        lag: {type: [integer, "null"], description: "Offsets of the source that are not copied, as of the copier's last report."}
        report_age_ms: {type: [integer, "null"], description: The age of the oldest report.}
        recovery_point:
          type: [object, "null"]
          description: The point to which a forced promotion returns.
          properties:
            time_ms: {type: integer}
            exact: {type: boolean, description: Whether it splits no transaction.}
            beyond: {type: [integer, "null"], description: The number of copied offsets after it.}
        stopped_groups: {type: array, items: {type: string}, description: The selected groups whose offsets are not copied.}
        stopped_topics: {type: array, items: {type: string}, description: Up to 10 topics of its copier that are offline in the source or that this cluster has refused.}
        partitions:
          type: array
          items:
            type: object
            properties:
              partition: {type: integer}
              start: {type: [integer, "null"]}
              end: {type: [integer, "null"], description: The offset after the copied records.}
              source_end: {type: [integer, "null"]}
              recovery_point: {type: [integer, "null"], description: The end at the recovery point.}
              lag: {type: [integer, "null"]}
              report_age_ms: {type: [integer, "null"]}
              stopped: {type: [string, "null"], description: Why copying has stopped.}
              gaps: {type: array, items: {type: object, properties: {start: {type: integer}, end: {type: integer}, reason: {type: string}}}}
              aborted_count: {type: integer, description: How many transactions the promotion has aborted.}
              aborted: {type: array, maxItems: 100, items: {type: object, properties: {producer_id: {type: integer}, first_offset: {type: integer}}}}
    Format: {type: string, enum: [json, avro, protobuf, json-schema, auto, string, short, int, long, float, double], description: "Numbers are big-endian, as the serializers of Kafka write them."}
    Header:
      type: object
      additionalProperties: false
      properties: {key: &text {type: [string, "null"]}, key_base64: *text, value: *text, value_base64: *text}
    NewRecord:
      type: object
      description: Like a line of `headwater produce --json`. A `Record` can be sent again unchanged.
      additionalProperties: false
      anyOf: [required: [value], required: [value_base64]]
      properties:
        value: {description: "A string is stored without its quotes, `null` is a tombstone, and other JSON is stored as written."}
        value_base64: {type: [string, "null"], description: "Any bytes, instead of `value`."}
        key: {description: Like `value`.}
        key_base64: {type: [string, "null"], description: "Any bytes, instead of `key`."}
        headers: {type: [array, object, "null"], items: {$ref: "#/components/schemas/Header"}, additionalProperties: *text}
        partition: {type: [integer, "null"], minimum: 0, description: "Default: by the key, as in the Java client."}
        timestamp: {type: [integer, "null"], description: "Default: now. `null` is a record without a timestamp."}
        topic: {description: Has no effect.}
        offset: {description: Has no effect.}
    Record:
      type: object
      description: Like a line of `headwater consume --json`. Bytes that are not UTF-8 are in the field with `_base64` instead.
      required: [topic, partition, offset, timestamp, headers]
      properties:
        topic: {type: string}
        partition: {type: integer}
        offset: {type: integer}
        timestamp: {type: [integer, "null"]}
        key: *text
        key_base64: {type: string}
        value: *text
        value_base64: {type: string}
        transaction: {enum: [open, aborted, unknown], description: "With `read_uncommitted`: the state of a transaction that is not known to be committed. Remove it to send the record again."}
        decoded: {type: object, description: "With `decode`: key and value as JSON text. Remove it to send the record again.", properties: {key: *text, value: *text, error: *text}}
        headers: {type: array, items: {$ref: "#/components/schemas/Header"}}
    Page:
      type: object
      required: [records, next, complete, scanned, topic_id, warnings]
      properties:
        records: {type: array, items: {$ref: "#/components/schemas/Record"}}
        next: {type: string, description: "Offsets by partition, `@`, the id of the topic, and `~` with a time if the position had one. The `start` of the next page, or its `end` with `order=newest`."}
        complete: {type: boolean, description: Whether no records are left in the range. A page can be empty and incomplete.}
        topic_id: {type: string, description: "Changes when the topic is deleted and created again, which makes earlier offsets meaningless."}
        scanned: {type: integer, description: How many records were examined.}
        warnings: {$ref: "#/components/schemas/Warnings"}
    Produced:
      type: object
      required: [offsets]
      properties:
        offsets:
          type: array
          description: One entry for each record, in order.
          items:
            type: object
            required: [partition, offset, error_code, error]
            properties:
              partition: {type: [integer, "null"]}
              offset: {type: [integer, "null"]}
              error_code: {type: [integer, "null"]}
              error: {type: [string, "null"]}
        warnings: {type: array, items: {type: string}, description: "Only present if stored records are older than the retention of the topic, or over an hour old while the caller cannot read that setting."}
    Partition: {type: object, required: [topic, partition], properties: {topic: {type: string}, partition: {type: integer}}}
    Replicas:
      type: object
      required: [partition, leader, replicas, isr]
      properties:
        partition: {type: integer}
        leader: {type: [integer, "null"]}
        replicas: {type: array, items: {type: integer}}
        isr: {type: array, items: {type: integer}}
    Lag:
      type: object
      required: [lag, lag_seconds]
      properties:
        lag: {type: [integer, "null"], description: Offsets between the committed one and the end.}
        lag_seconds: {type: [number, "null"], description: The age of the first unread record. Needs `read` on the topic.}
    TotalLag:
      type: object
      required: [lag, missed, lag_exact, lag_seconds, lag_seconds_exact]
      properties:
        lag: {type: integer, description: The sum over the partitions whose lag is known.}
        missed: {type: integer, description: The part of `lag` that was deleted unread. 0 in a share group.}
        lag_exact: {type: boolean, description: "`false` means at least `lag`: a partition has records but no committed offset, or its leader does not answer."}
        lag_seconds: {type: number, description: The largest known age of a first unread record.}
        lag_seconds_exact: {type: boolean, description: "`false` means at least `lag_seconds`."}
    Offsets:
      type: object
      additionalProperties: false
      required: [offsets]
      properties:
        offsets:
          type: array
          items:
            type: object
            additionalProperties: false
            required: [topic, partition, offset]
            properties:
              topic: {type: string}
              partition: {type: integer, minimum: 0}
              offset: {type: integer, minimum: 0, description: The next offset to read.}
              metadata: {type: string}
    Configs:
      type: object
      required: [configs]
      properties:
        configs:
          type: array
          items:
            type: object
            required: [name, value, source, read_only, sensitive, documentation]
            properties:
              name: {type: string}
              value: {type: [string, "null"]}
              source: {enum: [topic, group, node, cluster, static, default, unknown], description: Where the value is set.}
              read_only: {type: boolean}
              sensitive: {type: boolean}
              documentation: {type: [string, "null"]}
    Acl:
      type: object
      additionalProperties: false
      required: [principal, operation, resource_type, resource_name]
      properties:
        principal: {type: string, examples: ["User:alice"]}
        operation: {type: string, examples: [all, read, write, create, delete, alter, describe, describe_configs, alter_configs]}
        resource_type: {type: string, examples: [topic, group, cluster, transactional_id]}
        resource_name: {type: string, description: "`*` is every resource. The cluster is `kafka-cluster`."}
        pattern_type: {type: [string, "null"], default: literal, examples: [literal, prefixed]}
        permission: {type: [string, "null"], default: allow, examples: [allow, deny]}
        host: {type: [string, "null"], default: "*"}
    Quota:
      type: object
      additionalProperties: false
      required: [entity, values]
      properties:
        entity: {type: object, description: "Names by `user`, `client-id` or `ip`. `null` is the default.", additionalProperties: {type: [string, "null"]}}
        values: {type: object, description: "Limits by Kafka's key, such as `producer_byte_rate`. `null` removes one.", additionalProperties: {type: [number, "null"]}}
    V2Records:
      type: object
      required: [records]
      properties:
        records:
          type: array
          minItems: 1
          maxItems: 100000
          items: {type: object, additionalProperties: false, properties: {key: {}, value: {}, partition: {type: [integer, "null"], minimum: 0}}}
    V2Partition:
      type: object
      required: [partition, leader, replicas]
      properties:
        partition: {type: integer}
        leader: {type: integer, description: -1 without one.}
        replicas:
          type: array
          items: {type: object, required: [broker, leader, in_sync], properties: {broker: {type: integer}, leader: {type: boolean}, in_sync: {type: boolean}}}
