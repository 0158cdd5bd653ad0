openapi: 3.1.0
info:
  title: lockd
  version: "1"
  description: |
    lockd is a distributed lock and lease service. Each grant has a fencing token: an increasing number with which a
    resource can reject earlier holders of the lock.

    Any node serves any request. Request bodies are JSON whatever their Content-Type, and an empty body means `{}`.
    Unknown or duplicate fields and query parameters, and values of the wrong type, get 400. `null` means not given.
    Integers and booleans may be quoted, and `[]` may stand for an empty body, `metadata` or `pool`. An empty `locks`, and
    an empty or zero `token`, are errors, because a request without them does more.
    A body may begin with a UTF-8 byte order mark.

    The keepalives and releases of a lock and of a multi-lock also accept a *grant* as their body: the response to the
    acquire, unchanged, which they know by its `lease_id`. Only its `lease`, locks and tokens count. Other fields are
    ignored, unless they look like a misplaced option: their name begins with `lock` or contains `delay`. Its `ttl`
    changes nothing, so a keepalive refuses one that is neither the lease's TTL nor written as in a response.
    A release may add `lock_delay`, `exit_status` and `reason`, or have them in the query.
    On the route of one lock, the grant of another gets 400.

    Names are compared byte by byte: `é` as one character (U+00E9) and as `e` with an accent (U+0065 U+0301) are two
    names. In a path, a slash in a lock name is `%2F`.

    Durations are strings with a unit, such as `"90s"` or `"1500ms"`. Tokens and indexes need 64-bit integers, and are
    below 2^53. Timestamps are informational.
    The unit `d` is 24 hours.

    To generate a Java client that ignores new fields, give openapi-generator
    `--additional-properties=disallowAdditionalPropertiesIfNotPresent=false,containerDefaultToNull=true`.
    For Go, give ogen `ignore_not_implemented: [all]` and `filters: {path_regex: ^/v1/}`. It then leaves out the
    keepalive of many leases.

    Errors are `application/problem+json` (RFC 9457) with a stable `code`. An unknown path gets 404 `not_found`, and an
    unsupported method 405 `method_not_allowed` with `Allow`. HEAD works wherever GET does.

    A request that fails with `unavailable` had no effect. One that fails with `outcome_unknown`, or with a proxy's 502,
    503 or 504 (no `code`), may have succeeded: retry it with the same lease or the same `Idempotency-Key`.

    Every response has the cluster's id in the header `Lockd-Cluster`, once the node knows it. A request can send the
    same header. Another cluster then refuses it with 421 `wrong_cluster`, without effect.

    `x-lockd-needs` is the access rule that an operation needs in a secured cluster: a verb, which must cover each lock
    in the request; `name` for any rule; `identity` for any rule or valid credentials; or `none`. A verb in
    `x-lockd-or-needs` also suffices. A keepalive without a token or a certificate needs some `lock` rule.
    Lists and events omit what the caller may not read. In the last 14
    days of an access token, responses have its expiry in the header `Lockd-Token-Expires`.

    No response names a lock, namespace or owner that the caller may not read, unless the request has named it. That
    also holds for errors, and for a caller that has the lease's secret. Backups and metrics are not filtered, and a
    lease's id begins with a hash of its home namespace, which can confirm a guess.
servers:
  - url: /
security:
  - accessToken: []
  - clientCertificate: []
  - {} # an open cluster, or the rules of `anyone`
tags:
  - {name: locks, description: "Acquire, release and read single locks."}
  - {name: leases, description: "Create, renew and revoke the leases under which locks are held."}
  - {name: multilock, description: "Acquire several locks atomically."}
  - {name: cluster, description: "Nodes, groups and the placement of namespaces."}
  - {name: access, description: "Access tokens, rules and keys."}
  - {name: health, description: "Monitoring, and files for tools."}
  - {name: pages, description: "Web pages."}

paths:
  /v1/namespaces/{namespace}/locks/{lock}/acquire:
    parameters:
      - {$ref: "#/components/parameters/Namespace"}
      - {$ref: "#/components/parameters/LockInPath"}
      - {$ref: "#/components/parameters/LockInQuery"}
    post:
      tags: [locks]
      operationId: acquire
      x-lockd-needs: lock
      summary: Acquire a lock, optionally waiting for it.
      description: |
        Without `lease`, this creates a one-shot lease. Its TTL starts with the grant, and it ends when its last lock is
        released. An existing `lease` needs keepalives while it waits.

        Acquiring again with the same lease, mode and permits returns the current grant and token. A new `owner` or
        `metadata` replaces the value of the holder or waiter; an omitted or empty one keeps it. So without a key, a
        late retry overwrites newer values. Without a key or `lease`, a retry can wait behind its own first grant.

        A client that closes the connection, or only its own side of it, leaves the queue. A grant that could not be
        delivered is released, unless the request had an Idempotency-Key or another request of the lease received it.
        A proxy may hide that the connection was closed, so a client with a key should also withdraw with `cancel`.
      parameters:
        - {$ref: "#/components/parameters/IdempotencyKey"}
        - {$ref: "#/components/parameters/Cancel"}
        - {$ref: "#/components/parameters/Holding"}
        - {$ref: "#/components/parameters/JobQuery"}
      requestBody: {content: {application/json: {schema: {$ref: "#/components/schemas/AcquireRequest"}}}}
      responses:
        "200":
          description: The lock is held.
          headers:
            Lockd-Lease: {$ref: "#/components/headers/LockdLease"}
            Lockd-Token: {description: The fencing token., schema: {type: integer, format: int64}}
            Lockd-Leader: {$ref: "#/components/headers/LockdLeader"}
          content: {application/json: {schema: {$ref: "#/components/schemas/Grant"}}}
        "204": {$ref: "#/components/responses/Withdrawn"}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/LeaseNotFound"}
        "409": {$ref: "#/components/responses/HeldOrConflict"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/QuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/namespaces/{namespace}/locks/{lock}/keepalive:
    parameters:
      - {$ref: "#/components/parameters/Namespace"}
      - {$ref: "#/components/parameters/LockInPath"}
      - {$ref: "#/components/parameters/LockInQuery"}
    post:
      tags: [locks]
      operationId: keepaliveLock
      x-lockd-needs: name
      summary: Renew a lease, and succeed only if it holds the lock.
      description: |
        The body may be the grant. After 200, you may rely on the lock until `expires_in_ms` after you sent the request,
        less 2 % and 100 ms. `lease_not_found` and `not_holder` mean that it is lost. After any other error, your
        earlier deadline still holds: retry. The renewal and a new `ttl` take effect even if the lock is not held.
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/LockKeepaliveRequest"}}}}
      responses:
        "200":
          description: The lease was renewed, and holds the lock.
          headers: {Lockd-Leader: {$ref: "#/components/headers/LockdLeader"}}
          content: {application/json: {schema: {$ref: "#/components/schemas/Renewal"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/LeaseNotFound"}
        "409": {$ref: "#/components/responses/NotHolder"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/namespaces/{namespace}/locks/{lock}/release:
    parameters:
      - {$ref: "#/components/parameters/Namespace"}
      - {$ref: "#/components/parameters/LockInPath"}
      - {$ref: "#/components/parameters/LockInQuery"}
    post:
      tags: [locks]
      operationId: release
      x-lockd-needs: name
      summary: Release a lock, or leave its queue.
      description: |
        The body may be the grant. With `token`, only that grant is released, so a delayed retry cannot end a newer one.
        After a lost response, 200, `lease_not_found` and `not_holder` all mean that the grant has ended.
        After a release without `token`, never acquire that lock with that lease again: a key stops a late copy only for
        two minutes, and only if the first copy succeeded.
      parameters:
        - {$ref: "#/components/parameters/IdempotencyKey"}
        - {$ref: "#/components/parameters/LockDelayInQuery"}
        - {$ref: "#/components/parameters/ExitStatusInQuery"}
        - {$ref: "#/components/parameters/ReasonInQuery"}
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/ReleaseRequest"}}}}
      responses:
        "200":
          description: The lock is released, or the queued request is cancelled.
          headers: {Lockd-Leader: {$ref: "#/components/headers/LockdLeader"}}
          content: {application/json: {schema: {$ref: "#/components/schemas/Release"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/LeaseNotFound"}
        "409": {$ref: "#/components/responses/NotHolder"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/QuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/namespaces/{namespace}/locks/{lock}/verify:
    parameters:
      - {$ref: "#/components/parameters/Namespace"}
      - {$ref: "#/components/parameters/LockInPath"}
      - {$ref: "#/components/parameters/LockInQuery"}
    post:
      tags: [locks]
      operationId: verify
      x-lockd-needs: read
      summary: Check that a fencing token belongs to a current holder.
      description: |
        Linearizable. For resources that cannot store the highest token that they have seen. The token of a lease that a
        restore has fenced is not valid, although the lease still keeps others out.
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/VerifyRequest"}}}}
      responses:
        "200": {$ref: "#/components/responses/Verified"}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "429": {$ref: "#/components/responses/CallerQuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
    get:
      tags: [locks]
      operationId: verifyByQuery
      x-lockd-needs: read
      summary: Check a fencing token given in the query.
      parameters:
        - {name: token, in: query, required: true, schema: {$ref: "#/components/schemas/Token"}}
        - {name: holders_after, in: query, description: The `holders_next` of the previous page., schema: {type: integer, format: int64, minimum: 0}}
      responses:
        "200": {$ref: "#/components/responses/Verified"}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "429": {$ref: "#/components/responses/CallerQuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/namespaces/{namespace}/locks/{lock}/force-release:
    parameters:
      - {$ref: "#/components/parameters/Namespace"}
      - {$ref: "#/components/parameters/LockInPath"}
      - {$ref: "#/components/parameters/LockInQuery"}
    post:
      tags: [locks]
      operationId: forceRelease
      x-lockd-needs: force
      summary: Take a lock away from its holders.
      description: |
        With `token`, only that grant ends. The lock stays closed until the holder must have stopped, unless
        `lock_delay` is given. Every call is in the audit log.
      parameters: [{$ref: "#/components/parameters/IdempotencyKey"}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/ForceReleaseRequest"}}}}
      responses:
        "200":
          description: The grants that ended; empty if the lock was free.
          headers: {Lockd-Leader: {$ref: "#/components/headers/LockdLeader"}}
          content: {application/json: {schema: {$ref: "#/components/schemas/ForceRelease"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "409": {$ref: "#/components/responses/NotHolder"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/QuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/namespaces/{namespace}/locks/{lock}/clear-rank:
    parameters:
      - {$ref: "#/components/parameters/Namespace"}
      - {$ref: "#/components/parameters/LockInPath"}
      - {$ref: "#/components/parameters/LockInQuery"}
    post:
      tags: [locks]
      operationId: clearRank
      x-lockd-needs: force
      summary: Make a lock forget its greatest rank.
      description: |
        Holders and waiting requests stay. Every call is in the audit log.
      parameters: [{$ref: "#/components/parameters/IdempotencyKey"}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/ClearRankRequest"}}}}
      responses:
        "200":
          description: Whether a rank was cleared.
          headers: {Lockd-Leader: {$ref: "#/components/headers/LockdLeader"}}
          content: {application/json: {schema: {$ref: "#/components/schemas/ClearedRank"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/QuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/namespaces/{namespace}/locks/{lock}/history:
    parameters:
      - {$ref: "#/components/parameters/Namespace"}
      - {$ref: "#/components/parameters/LockInPath"}
      - {$ref: "#/components/parameters/LockInQuery"}
    get:
      tags: [locks]
      operationId: readHistory
      x-lockd-needs: read
      summary: List who has held a lock, and how that ended.
      description: |
        Linearizable. Current holders are not listed, nor are grants that were taken back before their client knew of
        them. A release within a hold's first second is recorded only with `exit_status`, `reason` or `lock_delay`,
        or if the holder had the metadata `overdue_after`.
        All histories share a fixed budget, so older holds, and in the end unused locks, are forgotten.
      responses:
        "200":
          description: The last holds. An unknown lock has none.
          headers: {Lockd-Leader: {$ref: "#/components/headers/LockdLeader"}}
          content: {application/json: {schema: {$ref: "#/components/schemas/LockHistory"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "429": {$ref: "#/components/responses/CallerQuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}

  /v1/namespaces/{namespace}/locks/{lock}:
    parameters:
      - {$ref: "#/components/parameters/Namespace"}
      - {$ref: "#/components/parameters/LockInPath"}
      - {$ref: "#/components/parameters/LockInQuery"}
    get:
      tags: [locks]
      operationId: readLock
      x-lockd-needs: read
      summary: Read a lock with its holders and queue.
      description: |
        Linearizable unless `consistency=stale`. With `index` and `wait`, the request blocks until the lock has changed
        after that index, or until the wait is over. The index grows with every change except the passing of time.

        The index never decreases, but that of a free lock can grow because of other locks.
      parameters:
        - name: consistency
          in: query
          description: "`stale` reads this node's own replica, if it has one, without asking a leader."
          schema: {type: string, enum: [linearizable, stale], default: linearizable}
        - {name: index, in: query, description: The `index` of an earlier response., schema: {type: integer, format: int64, minimum: 0}}
        - {name: wait, in: query, description: "Needs `index`; at most 10m.", schema: {$ref: "#/components/schemas/Duration"}}
        - {$ref: "#/components/parameters/JobQuery"}
        - {name: holders_after, in: query, description: The `holders_next` of the previous page., schema: {type: integer, format: int64, minimum: 0}}
      responses:
        "200":
          description: The lock. A lock that was never used is free.
          headers:
            Lockd-Leader: {$ref: "#/components/headers/LockdLeader"}
            Lockd-Stale-Ms: {description: "For a stale read: the time since the replica's last contact with its leader.", schema: {type: integer, format: int64}}
          content: {application/json: {schema: {$ref: "#/components/schemas/Lock"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "429": {$ref: "#/components/responses/CallerQuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/namespaces/{namespace}/locks:
    parameters: [{$ref: "#/components/parameters/Namespace"}]
    get:
      tags: [locks]
      operationId: listLocks
      x-lockd-needs: read
      summary: List the locks of a namespace by name.
      parameters:
        - {name: prefix, in: query, description: Only locks whose names have this prefix., schema: {type: string, maxLength: 512}}
        - name: contains
          in: query
          description: |
            Only locks whose names contain this text. A request looks at up to 20,000 locks, so a page can be short or
            empty and still have `next`.
          schema: {type: string, maxLength: 512}
        - {name: held, in: query, description: Only held locks., schema: {type: boolean, const: true}}
        - {$ref: "#/components/parameters/Limit"}
        - {$ref: "#/components/parameters/After"}
      responses:
        "200":
          description: A page.
          headers: {Lockd-Leader: {$ref: "#/components/headers/LockdLeader"}}
          content: {application/json: {schema: {$ref: "#/components/schemas/LockPage"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "429": {$ref: "#/components/responses/CallerQuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/jobs:
    get:
      tags: [locks]
      operationId: listJobs
      x-lockd-needs: read
      summary: List the jobs, and which have failed or are overdue.
      description: |
        A job is a lock that is monitored, or whose holder has reported an `exit_status`. It is monitored once a hold
        with the metadata `overdue_after` (or `overdue-after`) has ended, until one with the value `never` ends. The
        metadata of the acquire counts, not that of the lease. Jobs that the history has forgotten are not listed.
        A lock that is not monitored yet is also listed while such a hold lasts, and counts as monitored once the hold
        is overdue, or is exclusive and has been silent for its TTL.

        A caller sees the jobs that it may read, and gets 403 if it names any other namespace or lock. The response is
        503 if a group that may have some of the jobs does not respond.
      parameters:
        - name: namespace
          in: query
          description: Only the jobs of this namespace.
          schema: {$ref: "#/components/schemas/NamespaceName"}
        - name: lock
          in: query
          description: Only this job. Needs `namespace`.
          schema: {$ref: "#/components/schemas/LockName"}
        - {name: monitored, in: query, description: Only monitored jobs., schema: {type: boolean, const: true}}
        - name: contains
          in: query
          description: Only jobs with this text in `NAMESPACE/LOCK`, in upper or lower case.
          schema: {type: string, maxLength: 512}
        - {$ref: "#/components/parameters/Limit"}
        - {name: after, in: query, description: The `next` of the previous page., schema: {type: string, maxLength: 641}}
      responses:
        "200":
          description: A page, in order of namespace and then of name.
          headers: {Lockd-Leader: {$ref: "#/components/headers/LockdLeader"}}
          content: {application/json: {schema: {$ref: "#/components/schemas/JobPage"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "429": {$ref: "#/components/responses/CallerQuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/waits:
    get:
      tags: [locks]
      operationId: listWaits
      x-lockd-needs: read
      summary: List the longest waits and the deadlocks.
      description: |
        A multi-lock has one wait for each lock that blocks it. A deadlock is a cycle of leases, each waiting for a lock
        that the next one holds, or blocks with a waiting multi-lock; it is listed after a few seconds. A caller sees
        only the waits and deadlocks whose locks it may all read.
      parameters: [{$ref: "#/components/parameters/Limit"}]
      responses:
        "200":
          description: The longest wait comes first.
          content: {application/json: {schema: {$ref: "#/components/schemas/Waits"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "429": {$ref: "#/components/responses/CallerQuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/namespaces:
    get:
      tags: [locks]
      operationId: listNamespaces
      x-lockd-needs: read
      summary: List the namespaces that have locks or leases.
      parameters: [{$ref: "#/components/parameters/Limit"}, {$ref: "#/components/parameters/After"}]
      responses:
        "200":
          description: A page.
          content: {application/json: {schema: {$ref: "#/components/schemas/NamespacePage"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "429": {$ref: "#/components/responses/CallerQuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/namespaces/{namespace}/events:
    parameters: [{$ref: "#/components/parameters/Namespace"}]
    get:
      tags: [locks]
      operationId: watch
      x-lockd-needs: read
      summary: Stream the events of a namespace.
      description: |
        Server-sent events named `acquired`, `released`, `expired`, `queued`, `cancelled`, `forced` and `updated`, each
        with an `Event` as its data and its index as its id. A comment is sent every 15 seconds. Events are kept for ten
        minutes, or less under heavy load; if requested ones are gone, the stream begins with the event `lost`.

        A reader that falls too far behind also gets `lost`. `updated` has the new owner, but not the metadata. The
        `reason` of `cancelled` is `superseded` for a replaced acquire, `other_lock` if a request with `any` got another
        lock, and `undone` for each new round of a waiting multi-lock. A multi-lock's events in other groups than its
        first lock's can come about 50 ms after its response.
      parameters:
        - {name: prefix, in: query, description: Only locks whose names have this prefix., schema: {type: string, maxLength: 512}}
        - {name: until, in: query, description: "Ends the stream after this index, and before it waits for an event.", schema: {type: integer, format: int64, minimum: 1}}
        - {name: Last-Event-ID, in: header, description: Resume after this event. Without it the stream begins now and first sends an id without data., schema: {type: integer, format: int64, minimum: 0}}
      responses:
        "200":
          description: The stream. It has every event from the time of the response header.
          content: {text/event-stream: {schema: {type: string}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "429": {$ref: "#/components/responses/CallerQuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}

  /v1/leases:
    post:
      tags: [leases]
      operationId: createLease
      x-lockd-needs: lock
      summary: Create a lease.
      description: |
        One keepalive renews the lease for all its locks. You may rely on the lease until `expires_in_ms` after you sent
        the request, less 2 % and 100 ms.
      parameters: [{$ref: "#/components/parameters/IdempotencyKey"}]
      requestBody: {content: {application/json: {schema: {$ref: "#/components/schemas/LeaseRequest"}}}}
      responses:
        "201":
          description: The lease was created.
          headers:
            Location: {description: The URL of the lease., schema: {type: string}}
            Lockd-Lease: {$ref: "#/components/headers/LockdLease"}
          content: {application/json: {schema: {$ref: "#/components/schemas/NewLease"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/LeaseNotFound"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/QuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
    get:
      tags: [leases]
      operationId: listLeases
      x-lockd-needs: read
      summary: List all leases, or the leases of a namespace, by id.
      description: |
        For a caller that may read only a part of the list, a request looks at up to 1,000 results, as in a list of
        locks. A rule for only some locks of a namespace is slower: the request also scans the leases that use the
        namespace from other groups, and all its leases if the rule covers thousands of held locks.
      parameters:
        - {name: namespace, in: query, description: The home namespace. By default all leases are listed., schema: {$ref: "#/components/schemas/NamespaceName"}}
        - name: long
          in: query
          description: Only long leases, whose TTL is above a day. Other leases add nothing to the cost of this list.
          schema: {type: boolean, const: true}
        - name: owner
          in: query
          description: |
            Only leases whose owner, or the owner on one of their locks or waits, contains this text. Owners that the
            caller may not read never match. A request looks at up to 20,000 leases and locks in each group, so a page
            can be short or empty and still have `next`.
          schema: {type: string, maxLength: 512}
        - {$ref: "#/components/parameters/Limit"}
        - {$ref: "#/components/parameters/After"}
      responses:
        "200":
          description: A page.
          content: {application/json: {schema: {$ref: "#/components/schemas/LeasePage"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "429": {$ref: "#/components/responses/CallerQuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/leases/{lease}:
    parameters: [{$ref: "#/components/parameters/LeaseInPath"}]
    get:
      tags: [leases]
      operationId: readLease
      x-lockd-needs: read
      summary: Read a lease with the locks that it holds or waits for.
      description: |
        The public id is enough. The caller needs `read` on the whole home namespace, or on one of the lease's locks,
        and sees only the locks that it may read. In the second case, `owner` is the one on that lock, and without any
        `read` in the home namespace, `namespace`, `by` and `metadata` are empty or absent. After 2 MiB of `slots` and
        `resources`, further locks are listed without them.
      responses:
        "200":
          description: The lease.
          content: {application/json: {schema: {$ref: "#/components/schemas/Lease"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/LeaseNotFound"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "429": {$ref: "#/components/responses/CallerQuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
    delete:
      tags: [leases]
      operationId: revoke
      x-lockd-needs: name
      summary: Revoke a lease, with its secret in the path.
      description: Proxies log paths, so prefer `POST /v1/leases/revoke`.
      parameters: [{$ref: "#/components/parameters/IdempotencyKey"}]
      responses:
        "200":
          description: What was released.
          content: {application/json: {schema: {$ref: "#/components/schemas/Revocation"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/LeaseNotFound"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/QuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/leases/revoke:
    post:
      tags: [leases]
      operationId: revokeLease
      x-lockd-needs: name
      summary: Revoke a lease and release its locks.
      description: The body may be the response that has created the lease, as for `POST /v1/multilock/keepalive`.
      parameters: [{$ref: "#/components/parameters/IdempotencyKey"}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/RevokeRequest"}}}}
      responses:
        "200":
          description: What was released.
          content: {application/json: {schema: {$ref: "#/components/schemas/Revocation"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/LeaseNotFound"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/QuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/leases/{lease}/force-release:
    parameters: [{$ref: "#/components/parameters/LeaseInPath"}]
    post:
      tags: [leases]
      operationId: forceReleaseLease
      x-lockd-needs: force
      summary: Revoke a lease by its public id.
      description: |
        For a holder that has died. The lease's locks stay closed until the holder must have stopped, unless
        `lock_delay` is given, and its waiting requests are refused. Every call is in the audit log.

        Those requests, and their retries with the same key, get `lease_not_found` with `forced`. A 403 has only `force`
        in `needs` if the caller may not read the lock for which it lacks that rule.
      parameters: [{$ref: "#/components/parameters/IdempotencyKey"}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/ForceReleaseLeaseRequest"}}}}
      responses:
        "200":
          description: The lease has ended, and these locks were taken from it.
          content: {application/json: {schema: {$ref: "#/components/schemas/Revocation"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/LeaseNotFound"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/QuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/leases/{lease}/keepalive:
    parameters: [{$ref: "#/components/parameters/LeaseInPath"}]
    post:
      tags: [leases]
      operationId: keepalive
      x-lockd-needs: name
      summary: Renew a lease, with its secret in the path.
      description: |
        You may rely on the lease until `expires_in_ms` after you sent the request, less 2 % and 100 ms. The request
        succeeds even if locks were taken from the lease: check `lost`. Proxies log paths, so prefer
        `POST /v1/multilock/keepalive`.
      requestBody: {content: {application/json: {schema: {$ref: "#/components/schemas/ChangeTTLRequest"}}}}
      responses:
        "200":
          description: The lease was renewed.
          content: {application/json: {schema: {$ref: "#/components/schemas/Renewal"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/LeaseNotFound"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/leases/keepalive:
    post:
      tags: [leases]
      operationId: keepaliveBatch
      x-lockd-needs: name
      summary: Renew many leases.
      description: |
        Each successful result is the response of a single keepalive, including `lost`. You may rely on the lease until
        `expires_in_ms` after you sent the request, less 2 % and 100 ms. The leases of a slow or leaderless group get a
        `code`, normally after a twelfth of the TTL, so batch leases with similar TTLs.

        With the header `Lockd-Background: true`, the renewal of a single lease with much time left may wait for the next
        heartbeat (100 ms by default), which costs the cluster far less. Do not send it if you renew leases one after
        the other. With the header, `expires_in_ms` is also rounded down, by at most a fortieth of the TTL and less than
        a second. Renew when two thirds of the TTL are left of it, and many clients renew at the same moment.
      # The header is not a parameter here, because a first one would change the signature in generated clients.
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/KeepaliveRequest"}}}}
      responses:
        "200":
          description: A result for each lease, in request order. A lease that was not renewed has a `code`.
          content: {application/json: {schema: {$ref: "#/components/schemas/Renewals"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}

  /v1/multilock/acquire:
    post:
      tags: [multilock]
      operationId: multilockAcquire
      x-lockd-needs: lock
      summary: Acquire several locks, all or none, or any one of them.
      description: |
        A refusal leaves nothing granted or reserved. Locks that the lease already holds keep their tokens, and stay
        held after a refusal.

        The locks and the lease may be in any namespaces. Each queue is served in order of arrival. While the request
        waits in one namespace, it may reserve locks of other namespaces for a short time.

        A grant over several namespaces that could not be delivered may stay until its lease ends, or it is withdrawn.
      parameters:
        - {$ref: "#/components/parameters/IdempotencyKey"}
        - {$ref: "#/components/parameters/Cancel"}
        - {$ref: "#/components/parameters/Holding"}
        - {$ref: "#/components/parameters/JobQuery"}
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/MultilockRequest"}}}}
      responses:
        "200":
          description: All locks are held, or with `any` one of them.
          headers:
            Lockd-Leader: {$ref: "#/components/headers/LockdLeader"}
            Lockd-Lease: {$ref: "#/components/headers/LockdLease"}
          content: {application/json: {schema: {$ref: "#/components/schemas/MultilockGrant"}}}
        "204": {$ref: "#/components/responses/Withdrawn"}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/LeaseNotFound"}
        "409": {$ref: "#/components/responses/HeldOrConflict"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/QuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/multilock/keepalive:
    post:
      tags: [multilock]
      operationId: multilockKeepalive
      x-lockd-needs: name
      summary: Renew a lease, and succeed only if it holds its locks.
      description: |
        As the keepalive of one lock, for all `locks`. The body may be the grant. Without `locks`, the request fails
        with `not_holder` if any lock was taken from the lease by force.
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/MultilockKeepaliveRequest"}}}}
      responses:
        "200":
          description: The lease was renewed, and holds the locks.
          content: {application/json: {schema: {$ref: "#/components/schemas/Renewal"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/LeaseNotFound"}
        "409": {$ref: "#/components/responses/NotHolder"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/multilock/release:
    post:
      tags: [multilock]
      operationId: multilockRelease
      x-lockd-needs: name
      summary: Release several locks of a lease, or all.
      description: |
        The body may be the grant. If the lease holds none of `locks`, the response is `not_holder`. After a success, a
        retry with the same key gets the same lists, and releases no newer grant. If the lease ends meanwhile, the
        response is `lease_not_found`, or has some locks in `not_held`. After `idempotency_mismatch`, groups that did
        not know the key may have released their locks. A one-shot lease can end a few milliseconds after the response.

        Releases that have a key, lack a token and end nothing count against a separate rate, of the size of
        `caller_rate`.
      parameters:
        - {$ref: "#/components/parameters/IdempotencyKey"}
        - {$ref: "#/components/parameters/LockDelayInQuery"}
        - {$ref: "#/components/parameters/ExitStatusInQuery"}
        - {$ref: "#/components/parameters/ReasonInQuery"}
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/MultilockReleaseRequest"}}}}
      responses:
        "200":
          description: What was released, and what was not held.
          headers: {Lockd-Leader: {$ref: "#/components/headers/LockdLeader"}}
          content: {application/json: {schema: {$ref: "#/components/schemas/MultilockRelease"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/LeaseNotFound"}
        "409": {$ref: "#/components/responses/NotHolder"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/QuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/batch:
    post:
      tags: [locks]
      operationId: batch
      x-lockd-needs: name
      summary: Acquire and release many locks independently.
      description: |
        Each operation succeeds or fails alone, and none waits. Those of one namespace are applied in order. An acquire
        creates a one-shot lease, needs the rule `lock`, and counts as one request of the caller's rate.

        A locate returns only the `group` of its namespace, from the node's ring. It waits for no group, and no lane
        records it. It needs `read` or `lock` on some lock of the namespace. All locates of a batch count as one request.

        With `lane` and `sequence`, or with an Idempotency-Key, each operation takes effect once. Send the batch
        unchanged until every result is final: a success, or any `code` but `unavailable`, `outcome_unknown`, `internal`
        and `stale_sequence`. Unlike on other routes, refusals are replayed too, and a mismatch is the `code` of a
        result. An error for the whole request means that this request did nothing, unless it is `internal`. It says
        nothing about earlier ones.

        Keep the key secret, because a retry returns the same leases. Give up retrying after a minute. A batch cannot be
        withdrawn, so release the grants that you no longer want.

        A retry gets `not_holder` for a grant that has ended. A release that moves from a batch to the single route may
        be refused although it has succeeded. Without a lane or key, undelivered grants are released.

        A lane makes a steady flow of batches safe to retry. Send 128 random bits as `lane`, and number its batches in
        `sequence`. Reuse a few lanes: a group remembers each for two minutes, and refuses acquires when it has no room
        for more. A client must follow these rules:

        1. Keep one batch in flight on a lane, and keep the lane secret: a caller with the same name that sends the same
           batch gets the same leases.
        2. Count a grant's deadline from the send that returned it.
        3. After an unknown outcome, send the whole batch again, unchanged, until each operation has had a final result.
           After a minute, give up and never use that lane again.
        4. Only if no send had an unknown outcome may you move unfinished acquires, and releases with a `token`, to the
           routes for a single lock. Use those also to wait, and after 404 or `not_batchable`.
        5. A batch cannot be withdrawn. If a caller gives up, finish the batch and release its grant.

        Send what has queued up while the previous batch was in flight. A batch needs one log entry in each of its
        groups and is as slow as the slowest, so keep a queue for each `group` that the results name.

        Refused operations and retries count against the caller's rate too. A batch with acquires or releases, but no
        valid release, is refused as a whole if its caller has no rate left (429) or may lock nothing (401, 403). A
        retry whose caller has lost the rule gets `outcome_unknown` instead of the grant.
      parameters: [{$ref: "#/components/parameters/IdempotencyKey"}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/BatchRequest"}}}}
      responses:
        "200":
          description: One result for each operation, in order. The leader is named only if all acquires and releases are in one group.
          headers: {Lockd-Leader: {$ref: "#/components/headers/LockdLeader"}}
          content: {application/json: {schema: {$ref: "#/components/schemas/BatchResults"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "429": {$ref: "#/components/responses/CallerQuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}

  /v1/cluster:
    get:
      tags: [cluster]
      operationId: cluster
      x-lockd-needs: read
      x-lockd-or-needs: operate
      summary: Show the nodes, groups, their use and `tolerated_failures`, as this node knows them.
      responses:
        "200":
          description: The cluster.
          content: {application/json: {schema: {$ref: "#/components/schemas/Cluster"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "429": {$ref: "#/components/responses/CallerQuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/cluster/activity:
    get:
      tags: [cluster]
      operationId: activity
      x-lockd-needs: read
      summary: Show the cluster's totals, their last 10 minutes, and the nodes' disks.
      description: Needs `read` for all locks.
      responses:
        "200":
          description: The activity.
          content: {application/json: {schema: {$ref: "#/components/schemas/Activity"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "429": {$ref: "#/components/responses/CallerQuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/cluster/ring:
    get:
      tags: [cluster]
      operationId: ring
      x-lockd-needs: read
      summary: Find the group and leader of a namespace.
      parameters:
        - {name: namespace, in: query, required: true, schema: {$ref: "#/components/schemas/NamespaceName"}}
      responses:
        "200":
          description: Its group and that group's leader.
          content: {application/json: {schema: {$ref: "#/components/schemas/Place"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "429": {$ref: "#/components/responses/CallerQuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/cluster/transactions:
    get:
      tags: [cluster]
      operationId: transactions
      x-lockd-needs: read
      summary: List the transactions in progress.
      description: |
        An acquire is a transaction if its locks and its lease are not all in one group. The leader of each group is
        queried in turn for its transactions and reserved locks, at most 1,000 of each. Transactions are sorted by id,
        locks by name.
      responses:
        "200":
          description: The transactions and reserved locks.
          content: {application/json: {schema: {$ref: "#/components/schemas/InFlight"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "429": {$ref: "#/components/responses/CallerQuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/cluster/backup:
    get:
      tags: [cluster]
      operationId: backup
      x-lockd-needs: backup
      summary: Download a backup.
      description: |
        The archive has the state of all groups at one moment, so it has all locks of a multi-lock or none. Taking it
        delays only multi-locks, briefly. It contains the lease key: protect it like a password. A truncated response is
        not a valid archive. Only one backup runs at a time.
      responses:
        "200":
          description: The archive, with a file name.
          content: {application/zip: {schema: {type: string, format: binary}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/cluster/nodes/{node}:
    parameters: [{$ref: "#/components/parameters/Node"}]
    delete:
      tags: [cluster]
      operationId: removeNode
      x-lockd-needs: operate
      summary: Remove a node.
      description: |
        Its leaderships and then its replicas move to other nodes, and its process exits. With `force`, a node that is
        permanently down is removed, and its replicas are rebuilt from the others.
      parameters: [{$ref: "#/components/parameters/Force"}, {$ref: "#/components/parameters/DryRun"}, {$ref: "#/components/parameters/IdempotencyKey"}]
      responses:
        "200": {$ref: "#/components/responses/Planned"}
        "202": {$ref: "#/components/responses/Changing"}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "409": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/TooManyChanges"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/cluster/nodes/{node}/weight:
    parameters: [{$ref: "#/components/parameters/Node"}]
    put:
      tags: [cluster]
      operationId: setWeight
      x-lockd-needs: operate
      summary: Set a node's share of the replicas.
      description: A node with twice the weight gets twice as many replicas. The default is 1.
      parameters: [{$ref: "#/components/parameters/DryRun"}, {$ref: "#/components/parameters/IdempotencyKey"}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/WeightRequest"}}}}
      responses:
        "200": {$ref: "#/components/responses/Planned"}
        "202": {$ref: "#/components/responses/Changing"}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "409": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/TooManyChanges"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/cluster/replicas:
    put:
      tags: [cluster]
      operationId: setReplicas
      x-lockd-needs: operate
      summary: Set the number of replicas per group.
      description: 1, 3 or 5 of them vote; the others only keep a copy.
      parameters: [{$ref: "#/components/parameters/DryRun"}, {$ref: "#/components/parameters/IdempotencyKey"}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/ReplicasRequest"}}}}
      responses:
        "200": {$ref: "#/components/responses/Planned"}
        "202": {$ref: "#/components/responses/Changing"}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "409": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/TooManyChanges"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/cluster/nodes/{node}/drain:
    parameters: [{$ref: "#/components/parameters/Node"}]
    post:
      tags: [cluster]
      operationId: drainNode
      x-lockd-needs: operate
      summary: Move all replicas off a node.
      description: The node stays in the cluster.
      parameters: [{$ref: "#/components/parameters/DryRun"}, {$ref: "#/components/parameters/IdempotencyKey"}]
      responses:
        "200": {$ref: "#/components/responses/Planned"}
        "202": {$ref: "#/components/responses/Changing"}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "409": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/TooManyChanges"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
    delete:
      tags: [cluster]
      operationId: undrainNode
      x-lockd-needs: operate
      summary: Undo a drain.
      parameters: [{$ref: "#/components/parameters/DryRun"}, {$ref: "#/components/parameters/IdempotencyKey"}]
      responses:
        "200": {$ref: "#/components/responses/Planned"}
        "202": {$ref: "#/components/responses/Changing"}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "409": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/TooManyChanges"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/cluster/groups:
    post:
      tags: [cluster]
      operationId: addGroups
      x-lockd-needs: operate
      summary: Add data groups.
      description: Each takes its share of the namespaces from the existing groups.
      parameters:
        - $ref: "#/components/parameters/ForceMoves"
        - $ref: "#/components/parameters/DryRun"
        - $ref: "#/components/parameters/IdempotencyKey"
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/AddGroupsRequest"}}}}
      responses:
        "200": {$ref: "#/components/responses/Planned"}
        "202": {$ref: "#/components/responses/Changing"}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "409": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/TooManyChanges"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/cluster/groups/{group}:
    parameters: [{$ref: "#/components/parameters/Group"}]
    delete:
      tags: [cluster]
      operationId: removeGroup
      x-lockd-needs: operate
      summary: Remove a data group.
      description: Its namespaces move to the other groups. Its number is never reused.
      parameters:
        - $ref: "#/components/parameters/ForceMoves"
        - $ref: "#/components/parameters/DryRun"
        - $ref: "#/components/parameters/IdempotencyKey"
      responses:
        "200": {$ref: "#/components/responses/Planned"}
        "202": {$ref: "#/components/responses/Changing"}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "409": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/TooManyChanges"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/cluster/groups/{group}/reset:
    parameters: [{$ref: "#/components/parameters/Group"}]
    post:
      tags: [cluster]
      operationId: resetGroup
      x-lockd-needs: operate
      summary: Replace a data group that has lost its majority.
      description: |
        All its locks and leases are lost. Its namespaces go to a new group, which serves them after `closed_for`. The
        lost nodes are removed and must never run again: a majority that is only partitioned continues to grant locks.
      parameters: [{$ref: "#/components/parameters/IdempotencyKey"}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/ResetGroupRequest"}}}}
      responses:
        "202": {$ref: "#/components/responses/Changing"}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "409": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/TooManyChanges"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/cluster/groups/{group}/leader:
    parameters: [{$ref: "#/components/parameters/Group"}]
    post:
      tags: [cluster]
      operationId: lead
      x-lockd-needs: operate
      summary: Transfer the leadership of a group.
      description: Group 0 is the system group. The response is sent when the node leads. Safe to retry.
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/LeaderRequest"}}}}
      responses:
        "200":
          description: The node leads.
          content: {application/json: {schema: {$ref: "#/components/schemas/Leader"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "409": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/cluster/changes:
    get:
      tags: [cluster]
      operationId: changes
      x-lockd-needs: read
      x-lockd-or-needs: operate
      summary: List the cluster changes, oldest first.
      description: One runs at a time, and the others are queued. Finished changes are kept for a while.
      responses:
        "200":
          description: The changes.
          content: {application/json: {schema: {$ref: "#/components/schemas/Changes"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "429": {$ref: "#/components/responses/CallerQuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/cluster/changes/{change}:
    parameters: [{$ref: "#/components/parameters/ChangeInPath"}]
    get:
      tags: [cluster]
      operationId: change
      x-lockd-needs: read
      x-lockd-or-needs: operate
      summary: Read the progress of a change.
      responses:
        "200":
          description: The change.
          content: {application/json: {schema: {$ref: "#/components/schemas/Change"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "429": {$ref: "#/components/responses/CallerQuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
    delete:
      tags: [cluster]
      operationId: cancelChange
      x-lockd-needs: operate
      summary: Cancel a change.
      description: A running change can be cancelled only while that is safe. Safe to retry.
      responses:
        "200":
          description: The change. A running one continues until its current step is undone or finished.
          content: {application/json: {schema: {$ref: "#/components/schemas/Change"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "409": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/cluster/moves:
    get:
      tags: [cluster]
      operationId: moves
      x-lockd-needs: read
      x-lockd-or-needs: operate
      summary: List the moves of namespaces in progress.
      responses:
        "200":
          description: The moves.
          content: {application/json: {schema: {$ref: "#/components/schemas/Moves"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "429": {$ref: "#/components/responses/CallerQuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/whoami:
    get:
      tags: [access]
      operationId: whoami
      x-lockd-needs: identity
      summary: Show the caller and its rules.
      responses:
        "200":
          description: The caller of this request.
          content: {application/json: {schema: {$ref: "#/components/schemas/AccessCaller"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "503": {$ref: "#/components/responses/Unavailable"}

  /v1/access:
    get:
      tags: [access]
      operationId: access
      x-lockd-needs: admin
      summary: List the access tokens and rules.
      description: |
        A wait or an event stream counts as a use of its token only when it begins.
      responses:
        "200":
          description: Tokens are without their secrets.
          content: {application/json: {schema: {$ref: "#/components/schemas/AccessPolicy"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "503": {$ref: "#/components/responses/Unavailable"}

  /v1/access/check:
    get:
      tags: [access]
      operationId: checkAccess
      x-lockd-needs: admin
      summary: Check whether a caller has a permission.
      description: |
        Certificates count only if the responding node has `--client-ca`. Limits on source addresses are not checked.
      parameters:
        - {name: name, in: query, required: true, schema: {$ref: "#/components/schemas/CallerName"}}
        - {name: needs, in: query, required: true, schema: {$ref: "#/components/schemas/Rule"}}
      responses:
        "200":
          description: The result for each way in which this name can be proven at this node.
          content: {application/json: {schema: {$ref: "#/components/schemas/AccessCheck"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "503": {$ref: "#/components/responses/Unavailable"}

  /v1/access/tokens:
    post:
      tags: [access]
      operationId: createToken
      x-lockd-needs: admin
      summary: Create an access token.
      description: |
        In an open cluster, tokens and rules can be changed only through `admin.sock` in a node's data directory.

        A cluster stores up to 10,000 tokens, as hashes. Expired ones stay listed until they are revoked, or new ones
        need their room.
      parameters: [{$ref: "#/components/parameters/IdempotencyKey"}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/TokenRequest"}}}}
      responses:
        "201":
          description: The token. Only a retry with the same `Idempotency-Key` gets it again.
          headers: {Location: {$ref: "#/components/headers/TokenLocation"}}
          content: {application/json: {schema: {$ref: "#/components/schemas/NewToken"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "409": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/QuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/access/tokens/{token}:
    parameters: [{$ref: "#/components/parameters/TokenInPath"}]
    delete:
      tags: [access]
      operationId: revokeToken
      x-lockd-needs: admin
      summary: Revoke an access token.
      description: Its waiting requests and event streams are cancelled. Its leases expire after their TTL.
      parameters: [{$ref: "#/components/parameters/IdempotencyKey"}]
      responses:
        "200":
          description: The nodes that refuse the token from now on. A node that is missing could not be reached.
          content: {application/json: {schema: {$ref: "#/components/schemas/AccessRevocation"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "409": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/QuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/access/tokens/{token}/rotate:
    parameters: [{$ref: "#/components/parameters/TokenInPath"}]
    post:
      tags: [access]
      operationId: rotateToken
      x-lockd-needs: admin
      summary: Replace an access token, keeping its name and rules.
      description: |
        Without `ttl`, the new token inherits the `ttl` with which the old one was created, or gets the default if there
        was none. The old token never lasts longer than it would have.
      parameters: [{$ref: "#/components/parameters/IdempotencyKey"}]
      requestBody: {content: {application/json: {schema: {$ref: "#/components/schemas/TokenRotationRequest"}}}}
      responses:
        "201":
          description: The new token. The old one ends after `grace`.
          headers: {Location: {$ref: "#/components/headers/TokenLocation"}}
          content: {application/json: {schema: {$ref: "#/components/schemas/NewToken"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "409": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/QuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/access/grants/{name}:
    parameters:
      - name: name
        in: path
        required: true
        description: |
          The name in a client certificate, `ISSUER:CLAIM` for a JWT, or `anyone`. A trailing `*` matches any suffix, but
          never `anyone`. A name or rule that can never match is refused. So is a pattern for GitHub or gitlab.com that
          lacks the whole account and, at a node with `secure`, a rule that lets `anyone` acquire every lock.
        schema: {$ref: "#/components/schemas/CallerName"}
    put:
      tags: [access]
      operationId: putGrant
      x-lockd-needs: admin
      summary: Set the rules of a name in a certificate or JWT, or of `anyone`.
      parameters: [{$ref: "#/components/parameters/IdempotencyKey"}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/GrantRequest"}}}}
      responses:
        "200":
          description: The grant has these rules. It applies to callers with this `proof`, and never to tokens.
          content: {application/json: {schema: {$ref: "#/components/schemas/AccessGrantResult"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "409": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/QuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/access/issuers:
    get:
      tags: [access]
      operationId: getIssuers
      x-lockd-needs: admin
      summary: List the issuers whose JWTs are accepted.
      responses:
        "200":
          description: The issuers, in order of name.
          content: {application/json: {schema: {$ref: "#/components/schemas/IssuerList"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "503": {$ref: "#/components/responses/Unavailable"}

  /v1/access/issuers/{issuer}:
    parameters:
      - name: issuer
        in: path
        required: true
        schema: {$ref: "#/components/schemas/IssuerName"}
    put:
      tags: [access]
      operationId: putIssuer
      x-lockd-needs: admin
      summary: Accept the JWTs of an issuer, or replace its settings.
      description: |
        The caller with a JWT is named `ISSUER:CLAIM`, and only grants that begin with `ISSUER:` match it. The request
        fetches nothing. A cluster has up to 100 issuers. The response is 409 if another issuer has the URL and the
        audience, or if grants begin with `ISSUER:` and the issuer is new or would get another `url` or `name_claim`.

        Any other change closes the waiting requests and event streams of its callers. Issuers may share a URL if their
        audiences differ; a JWT with the audiences of two of them is refused.

        A JWT needs the claims `iss`, `aud` and `exp`, and has at most 16 KiB. It is signed with `RS*`, `PS*`, `ES*` or
        `EdDSA`, and an RSA key has at least 2,048 bits. `exp` has no leeway, and `nbf` may be a minute ahead of the
        node's clock. The name claim is a string at the top level; `email` is refused if `email_verified` is false. An
        open cluster ignores JWTs of other issuers and audiences.

        Without `jwks`, each node fetches up to 100 keys by OIDC discovery at `url`, through `HTTPS_PROXY` if that is
        set. It does so when it starts or learns of the issuer, every five minutes, and 30 seconds after a failure. A
        request with an unknown key waits up to five seconds for a fetch, of which there is at most one every two
        seconds. While fetches fail, known keys keep working and others get 503. A withdrawn key is refused after the
        next fetch, but open waits and streams last until their JWT expires. A set without a usable key withdraws all
        keys.

        With `renew_by_secret`, keepalives, releases, revocations and withdrawals with `lease` need no valid JWT, for as
        long as the lease's maker has some `lock` rule. Their responses name no other lock. A keepalive with a longer
        `ttl` gets 401, as does a lease that was not made with a JWT. The acquires of a batch get `unavailable`, and a
        batch of more than 64 KiB gets 401. A lease that has ended gets `lease_not_found`, but a retry that still has
        the expired JWT gets its first result.
      parameters: [{$ref: "#/components/parameters/IdempotencyKey"}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/IssuerRequest"}}}}
      responses:
        "200":
          description: The issuer has these settings.
          content: {application/json: {schema: {$ref: "#/components/schemas/AccessIssuer"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "409": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/QuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}
    delete:
      tags: [access]
      operationId: removeIssuer
      x-lockd-needs: admin
      summary: Remove an issuer and its grants.
      description: |
        The waits of its callers fail immediately. They can neither renew nor release, so their locks stay held until
        the TTL runs out.
      parameters: [{$ref: "#/components/parameters/IdempotencyKey"}]
      responses:
        "200":
          description: The nodes that refuse the issuer's JWTs. A node that is missing could not be reached.
          content: {application/json: {schema: {$ref: "#/components/schemas/IssuerRemoval"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "409": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/QuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/access/rotate-lease-key:
    post:
      tags: [access]
      operationId: rotateLeaseKey
      x-lockd-needs: admin
      summary: Rotate the key that signs lease secrets.
      description: |
        Secrets signed with the old key are accepted for `grace`, and a keepalive with one returns the new `lease`.
        `grace` must cover the longest TTL in use. After it, the nodes forget the old key. Up to 10 old keys are
        accepted at a time. A long lease counts as an hour. It outlasts the grace, but without its new `lease` only
        force can then end it early.

        The grace period may begin again if the system group's leader crashes. A restored cluster has a new key, and
        accepts the backup's keys only for restored leases, until they end or the key is rotated. A key that was in its
        grace period in the backup expires an hour after the restored cluster starts serving, or after the longest TTL
        if that is longer.
      parameters: [{$ref: "#/components/parameters/IdempotencyKey"}]
      requestBody: {content: {application/json: {schema: {$ref: "#/components/schemas/RotationRequest"}}}}
      responses:
        "200":
          description: The nodes that know the new key. A node that is missing could not be reached.
          content: {application/json: {schema: {$ref: "#/components/schemas/LeaseKeyRotation"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "409": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/QuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/access/secure:
    post:
      tags: [access]
      operationId: secure
      x-lockd-needs: admin
      summary: Turn on access control, permanently.
      description: Served only through `admin.sock` in a node's data directory.
      parameters: [{$ref: "#/components/parameters/IdempotencyKey"}]
      responses:
        "200":
          description: The cluster is secured.
          content: {application/json: {schema: {$ref: "#/components/schemas/AccessPolicy"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/QuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/access/invitations:
    post:
      tags: [access]
      operationId: invite
      x-lockd-needs: admin
      summary: Invite a node to a secured cluster.
      description: |
        An invitation lasts an hour by default, and at most 30 days. Backups contain none. It ends when the CA is
        rotated, and with the access of the caller that made it:

        - with a token: when the token is revoked or expires, which for a rotated token is after its `grace`
        - with a client certificate, or as `anyone`: when the name loses `admin`
        - with a JWT: when the name loses `admin`, or the issuer is changed or removed, but not when the JWT expires
      parameters: [{$ref: "#/components/parameters/IdempotencyKey"}]
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/InvitationRequest"}}}}
      responses:
        "201":
          description: The invitation. Only a retry with the same `Idempotency-Key` gets it again.
          content: {application/json: {schema: {$ref: "#/components/schemas/Invitation"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "409": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/QuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/access/invitations/{invitation}:
    parameters:
      - name: invitation
        in: path
        required: true
        description: The id of an invitation, not its text.
        schema: {$ref: "#/components/schemas/InvitationID"}
    delete:
      tags: [access]
      operationId: revokeInvitation
      x-lockd-needs: admin
      summary: Revoke an invitation.
      description: Nodes that have joined with it remain members.
      parameters: [{$ref: "#/components/parameters/IdempotencyKey"}]
      responses:
        "200":
          description: No node can join with the invitation any more.
          content: {application/json: {schema: {$ref: "#/components/schemas/InvitationRevocation"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "404": {$ref: "#/components/responses/NotFound"}
        "409": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/QuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /v1/access/rotate-authority:
    post:
      tags: [access]
      operationId: rotateAuthority
      x-lockd-needs: admin
      summary: Rotate the CA of the nodes.
      description: |
        Every node must be up. Nodes trust the old CA until all have new certificates. Clients need the new
        `authorities`.
      parameters: [{$ref: "#/components/parameters/IdempotencyKey"}]
      responses:
        "200":
          description: The new CA signs from now on.
          content: {application/json: {schema: {$ref: "#/components/schemas/AccessPolicy"}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "409": {$ref: "#/components/responses/Refused"}
        "413": {$ref: "#/components/responses/TooLarge"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "422": {$ref: "#/components/responses/IdempotencyMismatch"}
        "429": {$ref: "#/components/responses/QuotaExceeded"}
        "500": {$ref: "#/components/responses/Internal"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/OutcomeUnknown"}

  /healthz:
    get:
      tags: [health]
      operationId: healthy
      x-lockd-needs: none
      security: []
      summary: Check that the process is alive.
      responses:
        "200": {description: The process is alive., content: {application/json: {schema: {$ref: "#/components/schemas/Status"}}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}

  /readyz:
    get:
      tags: [health]
      operationId: ready
      x-lockd-needs: none
      security: []
      summary: Check that the node has joined, and its groups have leaders and are caught up.
      responses:
        "200": {description: The node is ready., content: {application/json: {schema: {$ref: "#/components/schemas/Status"}}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "503":
          description: "`groups` says which are not, and why."
          headers: {Retry-After: {$ref: "#/components/headers/RetryAfter"}}
          content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}

  /metrics:
    get:
      tags: [health]
      operationId: metrics
      x-lockd-needs: metrics
      summary: Read the Prometheus metrics.
      responses:
        "200": {description: Its text format., content: {text/plain: {schema: {type: string}}}}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "503": {$ref: "#/components/responses/Unavailable"}

  /openapi.yaml:
    get:
      tags: [health]
      operationId: openapi
      x-lockd-needs: none
      security: []
      summary: Download the OpenAPI document.
      responses:
        "200": {description: The document., content: {application/yaml: {schema: {type: string}}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}

  /clients/lockd.py:
    get:
      tags: [health]
      operationId: pythonClient
      x-lockd-needs: none
      security: []
      summary: Download the Python client.
      responses:
        "200": {description: A module that needs only Python's standard library., content: {text/x-python: {schema: {type: string}}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}

  /clients/lockd_asyncio.py:
    get:
      tags: [health]
      operationId: pythonAsyncioClient
      x-lockd-needs: none
      security: []
      summary: Download the Python client for asyncio.
      responses:
        "200": {description: A module that needs only lockd.py., content: {text/x-python: {schema: {type: string}}}}
        "400": {$ref: "#/components/responses/InvalidRequest"}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}

  /ui/{page}:
    parameters:
      - {name: page, in: path, required: true, description: "`jobs`, `locks`, `cluster`, `runbook`, or nothing for the longest waits. The files of the pages are here too.", schema: {type: string}}
    get:
      tags: [pages]
      operationId: showPage
      x-lockd-needs: none
      summary: Show a web page.
      description: |
        The pages call the REST API with the visitor's `Authorization` header and certificate. If the API refuses, the
        page has the same status, and for 401 a form for a token.
      responses:
        "200": {description: The page., content: {text/html: {schema: {type: string}}}}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "500": {$ref: "#/components/responses/ProblemPage"}
        "503": {$ref: "#/components/responses/ProblemPage"}
        "504": {$ref: "#/components/responses/ProblemPage"}

  /ui/leases/{lease}:
    parameters: [{$ref: "#/components/parameters/LeaseInPath"}]
    get:
      tags: [pages]
      operationId: showLeasePage
      x-lockd-needs: none
      summary: Show the web page of a lease.
      description: As with other pages, a refusal of the API sets the status. It is 404 if the lease has ended. `-` with `?host=NAME` shows the leases of a host.
      responses:
        "200": {description: The page., content: {text/html: {schema: {type: string}}}}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "500": {$ref: "#/components/responses/ProblemPage"}
        "503": {$ref: "#/components/responses/ProblemPage"}
        "504": {$ref: "#/components/responses/ProblemPage"}
    post:
      tags: [pages]
      operationId: endLeaseOnPage
      x-lockd-needs: none
      summary: Submit the form that ends a lease.
      description: Programs use `force-release`.
      requestBody:
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              required: [reason]
              properties:
                reason: {type: string}
                at_once: {type: string, description: "Not empty: others can acquire the locks immediately."}
                leases: {type: string, description: "On a host's page: the ids that it has shown."}
                shown_at: {type: string, description: "On a host's page: when it was shown."}
      responses:
        "200": {description: The page., content: {text/html: {schema: {type: string}}}}
        "403": {$ref: "#/components/responses/Forbidden"}
        "413": {$ref: "#/components/responses/ProblemPage"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "500": {$ref: "#/components/responses/ProblemPage"}
        "503": {$ref: "#/components/responses/ProblemPage"}
        "504": {$ref: "#/components/responses/ProblemPage"}

  /ui/locks/{namespace}/{lock}:
    parameters:
      - {$ref: "#/components/parameters/Namespace"}
      - {$ref: "#/components/parameters/LockInPath"}
      - {$ref: "#/components/parameters/LockInQuery"}
    get:
      tags: [pages]
      operationId: showLockPage
      x-lockd-needs: none
      summary: Show the web page of a lock.
      responses:
        "200": {description: The page., content: {text/html: {schema: {type: string}}}}
        "403": {$ref: "#/components/responses/Forbidden"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "500": {$ref: "#/components/responses/ProblemPage"}
        "503": {$ref: "#/components/responses/ProblemPage"}
        "504": {$ref: "#/components/responses/ProblemPage"}
    post:
      tags: [pages]
      operationId: takeLockOnPage
      x-lockd-needs: none
      summary: Submit the force-release form of a lock's page.
      description: Programs use `force-release`.
      requestBody:
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              required: [reason]
              properties:
                token: {type: integer, format: int64, minimum: 1}
                closed_after: {type: integer, format: int64, description: "In place of `token`: opens a closed lock, if this is still its last token."}
                rank: {type: integer, format: int64, description: "In place of `token`: clears the rank of the lock, if it is still this one."}
                reason: {type: string}
                at_once: {type: string, description: "Not empty: others can acquire the lock immediately."}
      responses:
        "200": {description: The page., content: {text/html: {schema: {type: string}}}}
        "403": {$ref: "#/components/responses/Forbidden"}
        "413": {$ref: "#/components/responses/ProblemPage"}
        "421": {$ref: "#/components/responses/WrongCluster"}
        "500": {$ref: "#/components/responses/ProblemPage"}
        "503": {$ref: "#/components/responses/ProblemPage"}
        "504": {$ref: "#/components/responses/ProblemPage"}

components:
  securitySchemes:
    accessToken:
      type: http
      scheme: bearer
      description: |
        An access token from `lockd access token`, `admin.token` or the nodes' access file. It can also be a JWT of one of
        `/v1/access/issuers`. When either expires, its waiting requests and event streams are closed.
    clientCertificate:
      type: mutualTLS
      description: |
        A client certificate whose name has rules from `lockd access allow`. Certificates from other CAs than those of
        `--client-ca` are refused. Within a second after a certificate has expired, or a node has reloaded that file
        without its CA, the node closes its connections. An empty file trusts no CA. An open cluster with `--client-ca`
        refuses callers without a certificate, even with a token, except on the public routes and `admin.sock`.

  # Generators put all components in one scope, so parameters and responses do not reuse the names of schemas.
  parameters:
    Namespace: {name: namespace, in: path, required: true, schema: {$ref: "#/components/schemas/NamespaceName"}}
    LockInPath:
      name: lock
      in: path
      required: true
      description: Percent-encoded where needed, so that `a%2Fb` is the lock `a/b`. Or `-`, with the name in the query.
      schema: {$ref: "#/components/schemas/LockName"}
    Cancel:
      name: cancel
      in: query
      description: |
        Withdraws the acquire that has the same Idempotency-Key and body, and acquires nothing. Its requests leave the
        queue, and its grant is released unless another request of the lease received it too. For two minutes plus
        `wait`, acquires with the key get 409 `withdrawn`, also if they arrive later. Ignore any grant under the key.
        A grant that has removed a lock from `lost` stays until it is released.
        If the cluster does not know the key, the request counts against the caller's rate, and can get 429.
        It must come from the same caller, and is safe to retry. A `resize`, or a new `owner` or `metadata`, stays.
        A key is forgotten two minutes after its grant, so release a lock that you have used.
      schema: {type: boolean, enum: [true]}
    LockInQuery:
      name: lock
      in: query
      description: |
        The name of the lock, if the path has `-` in its place. Unlike `%2F` in a path, it survives every proxy.
        Without this parameter, `-` is the name.
      schema: {$ref: "#/components/schemas/LockName"}
    LockDelayInQuery: {name: lock_delay, in: query, description: "As in the body; two different values get 400.", schema: {$ref: "#/components/schemas/ReleaseDelay"}}
    ExitStatusInQuery: {name: exit_status, in: query, description: "As in the body; two different values get 400.", schema: {$ref: "#/components/schemas/ExitStatus"}}
    ReasonInQuery: {name: reason, in: query, description: "As in the body; two different values get 400.", schema: {$ref: "#/components/schemas/ReportReason"}}
    LeaseInPath:
      name: lease
      in: path
      required: true
      description: The lease's secret. To read or force-release a lease, its public id is enough.
      schema: {type: string}
    TokenInPath: {name: token, in: path, required: true, description: The id of a token., schema: {$ref: "#/components/schemas/TokenID"}}
    Node: {name: node, in: path, required: true, description: A node by its name., schema: {$ref: "#/components/schemas/NodeName"}}
    Group: {name: group, in: path, required: true, description: The number of a group., schema: {type: integer, format: int64, minimum: 0}}
    ChangeInPath: {name: change, in: path, required: true, description: The id of a change., schema: {type: string, maxLength: 128}}
    DryRun: {name: dry_run, in: query, description: Return what would move and change nothing., schema: {type: boolean, const: true}}
    ForceMoves:
      name: force
      in: query
      description: Proceed even if holders in large namespaces can lose their locks, or the sizes are unknown.
      schema: {type: boolean, const: true}
    Force: {name: force, in: query, description: "Proceed even if too few nodes, or too few live ones, would remain for the replicas.", schema: {type: boolean, const: true}}
    Holding:
      name: Lockd-Holding
      in: header
      description: |
        For an acquire with `wait`: the ids of up to 16 other leases that the caller holds, separated by commas. They serve only
        the report of deadlocks.

        They may differ between retries.
      schema: {type: string}
    JobQuery:
      name: Lockd-Job
      in: header
      description: |
        Asks whether another run stands for a scheduled job. The response then has `job`, unless it is a grant.

        For an acquire, the value is such as `hold=1h`, with the job's minimum hold of at most 24h. With `hold=0s`, the
        verdict only explains the refusal: any holder may be a run, and there is no `recheck`. For a read of a lock, the
        value is the `recheck` of the last verdict. An acquire that has the member `hold` and does not wait gets a
        verdict without this header.

        If there is no room for the idempotency key of an acquire with a hold, the response is 503 instead of 429, so
        that the job retries.

        It excludes `any`, `holders_after` and stale reads. Batches ignore it.
      schema: {type: string}
    IdempotencyKey:
      name: Idempotency-Key
      in: header
      description: |
        1 to 128 printable characters, bare or in double quotes. For two minutes a retry of the same request gets the first
        success again, as long as what was granted still stands. Refusals are not kept. Path and body are compared by what they
        mean, not by how they are spelled. A key belongs to a method, a path and a namespace: with a lease of another home
        namespace, or another namespace in the body, it is another key. It belongs to the caller's name, not to its JWT.
        An acquire in one namespace whose `wait` ran out gets its place back if it is retried within five seconds.
        Use a new key for each operation: two programs that send the same request with the same
        key are taken for one, and both are told that they hold the lock.
        Under `/v1/access`, a retry gets the same token or invitation, or 409 if that is no longer valid. Another body gets
        422. The secret is derived from the key and the `Authorization` header, so use a long random key.
        For a token or an invitation, another such header gets 422 too. A retry gets 401 if the first attempt has
        revoked the caller's token. The lists of nodes and the policy in its response are the current ones. The nodes'
        clocks must agree within eight minutes.
      schema: {type: string}
    Limit: {name: limit, in: query, description: The size of the page., schema: {type: integer, format: int64, minimum: 1, maximum: 1000, default: 100}}
    After: {name: after, in: query, description: The `next` of the previous page., schema: {type: string, maxLength: 512}}

  headers:
    LockdLease: {description: The `lease` of the body., schema: {type: string}}
    TokenLocation: {description: Where the token can be revoked., schema: {type: string}}
    LockdLeader:
      description: |
        If another node leads the namespace's group: its REST address. Behind a proxy it may lead to another cluster,
        so first request its `/healthz` without credentials and check `Lockd-Cluster`. After a failure or a second of
        silence, return to the configured addresses, and send keepalives only to those.
        Multi-locks use the namespace of their first lock, and an acquire with `lease` gets no hint.
      schema: {type: string}
    RetryAfter: {description: When to try again in whole seconds; `retry_after_ms` has it exactly., schema: {type: integer, format: int64}}

  responses:
    ProblemPage: {description: A page that says what went wrong., content: {text/html: {schema: {type: string}}}}
    Verified:
      description: Whether the token is current.
      headers: {Lockd-Leader: {$ref: "#/components/headers/LockdLeader"}}
      content: {application/json: {schema: {$ref: "#/components/schemas/Verification"}}}
    InvalidRequest:
      description: "`invalid_request`: `field` names what is wrong, `detail` says how it should be."
      content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}
    Unauthenticated:
      description: |
        `unauthenticated`: the token or certificate is not valid, or the cluster is secured and the request has neither.
      content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}
    Forbidden:
      description: |
        `forbidden`: the caller has no rule for it, and `needs` names the narrowest one that it needs. Or a browser sent this for
        a page of another origin, or `Host` is no name of this node; `detail` says how to allow it.
        Or a listener without encryption does not serve this request to the client's address.
      content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}
    Planned:
      description: "With `dry_run`: what would move."
      content: {application/json: {schema: {$ref: "#/components/schemas/Plan"}}}
    Changing:
      description: The change is queued, or running.
      headers:
        Location: {description: The URL of the change., schema: {type: string}}
      content: {application/json: {schema: {$ref: "#/components/schemas/ChangeID"}}}
    NotFound:
      description: "`not_found`: there is no such node, group or change."
      content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}
    Refused:
      description: |
        The cluster's current state does not allow the request. `would_lose_quorum`: a group would be left without a
        majority of replicas that are up. `too_few_nodes`: replicas would have no node to go to. `last_group`: namespaces
        need at least one. `change_conflict`: a change that is queued or runs is the same or does the opposite, or
        the token or invitation that the Idempotency-Key created is no longer valid, or the cluster has no CA of its own,
        or the node's access file decides what the request would change.
        `not_cancellable`: the change has ended, or cannot be undone safely any more. `cannot_lead`: the node has no replica
        of the group that could lead now. `still_up`: a group to be reset, or one of its lost nodes, is up.
        `would_lose_locks`: a namespace is too large to move without `force`. `detail` has the numbers.
      content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}
    TooManyChanges:
      description: "`quota_exceeded`: too many changes are queued, or keys remembered."
      headers: {Retry-After: {$ref: "#/components/headers/RetryAfter"}}
      content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}
    LeaseNotFound:
      description: "`lease_not_found`: it never existed, has ended, or its secret is wrong."
      content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}
    Withdrawn:
      description: With `cancel`, the acquire is withdrawn.
    HeldOrConflict:
      description: |
        `lock_held`: others hold it, and did not release it within `wait`. `mode_conflict`: this lease has the lock in another
        mode or with other permits, or the lock has another limit or pool now. `not_holder`: the Idempotency-Key succeeded
        before, and that grant has been released since. `withdrawn`: the Idempotency-Key was withdrawn with `cancel`.
        `superseded`: a newer acquire with `supersede` has replaced this one, or the lock remembers a greater `rank`.
      content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}
    NotHolder:
      description: "`not_holder`: the lock is not held, or not under that token."
      content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}
    TooLarge:
      description: "`too_large`: the body, the metadata or the list of locks or operations is over its limit."
      content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}
    WrongCluster:
      description: "`wrong_cluster`: the request's `Lockd-Cluster` header names another cluster. Nothing was done."
      content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}
    IdempotencyMismatch:
      description: "`idempotency_mismatch`: the key was used for another request."
      content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}
    QuotaExceeded:
      description: |
        `quota_exceeded`: too many waiters, locks of one lease, or remembered keys, or one of the configured quotas, which
        `quota` names. Those never refuse renewals and releases.
        `group_bytes` limits the memory of a namespace, a group or a node, for locks or for keys; `detail` says which.
        `caller_leases` limits a caller's leases in a group. `caller_waits` and `caller_rate` limit its waiting requests
        and its requests per second at one node.
      headers: {Retry-After: {$ref: "#/components/headers/RetryAfter"}}
      content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}
    CallerQuotaExceeded:
      description: "`quota_exceeded`: the caller sends too many requests to this node, or too many of them wait."
      headers: {Retry-After: {$ref: "#/components/headers/RetryAfter"}}
      content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}
    Internal:
      description: "`internal`: a fault of the service. The outcome is not known; the service's log has more under the request id."
      content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}
    Unavailable:
      description: "`unavailable`: no leader, or too much to do; certainly not done."
      headers: {Retry-After: {$ref: "#/components/headers/RetryAfter"}}
      content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}
    OutcomeUnknown:
      description: "`outcome_unknown`: it may or may not have been done."
      content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}

  schemas:
    NamespaceName: {type: string, pattern: "^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$"}
    NodeName: {type: string, pattern: "^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$"}
    LockName: {type: string, minLength: 1, maxLength: 512, description: "At most 512 bytes of UTF-8 without control characters, neither `.` nor `..`."}
    Duration: {type: string, pattern: "^([0-9.]+d)?([0-9.]+(ns|us|µs|ms|s|m|h))+$|^[0-9.]+d$|^0$", examples: ["30s", "1500ms", "90d"]}
    TTL:
      $ref: "#/components/schemas/Duration"
      description: |
        1s to 24h, or up to 90d for a long lease. A TTL above a day must be written with the unit `d`, as in `14d` or
        `1d12h`. A long lease keeps others out for its whole TTL, but one response permits work for an hour at most.
    AnsweredDuration: {type: string, pattern: "^[0-9]+(ms|s)$"}
    Token: {type: integer, format: int64, minimum: 1, maximum: 9007199254740991}
    Index: {type: integer, format: int64, minimum: 0, maximum: 9007199254740991}
    Mode: {type: string, enum: [exclusive, shared, permit]}
    WantsSlots:
      type: boolean
      description: With mode `permit` only. The grant has the lowest free slot number for each permit, of which it may ask for 64.
    Pool:
      type: array
      maxItems: 1024
      uniqueItems: true
      items: {type: string, minLength: 1, maxLength: 128}
      description: |
        The resource of each slot: names without control characters, at most 16 KiB together. In a request, it implies mode
        `permit`, `slots`, and a `limit` of its length. While the lock is in use, all its `permit` requests need the same list.

        A name has no comma and no outer space.
    Slots:
      type: array
      minItems: 1
      items: {type: integer, format: int64, minimum: 0}
      description: The holder's slots in ascending order, one for each permit. Absent unless it has asked for slots.
    Resources:
      type: array
      minItems: 1
      items: {type: string}
      description: The name in the pool of each of `slots`. Absent without a pool.
    Time: {type: string, format: date-time}
    Owner: {type: string, maxLength: 256, description: "Free text, shown to others."}
    Metadata: {type: object, additionalProperties: {type: string}, description: "At most 4 KiB of keys and values. In an acquire, `lockd_due` names the start for which a job's run is due, in 1 to 32 bytes. An acquire of one exclusive lock without a wait gets 409 `lock_held` if a run with the same value has succeeded, or any run after that one."}
    Freeze:
      type: boolean
      description: |
        Present and true for a holder that keeps its lock for a person, without a process that renews it. A long lease
        always does. Otherwise the holder has neither a `hold` nor `overdue_after`, and its metadata `lockd_holder`
        decides:

        - `unattended` or `unattended-day`, as `lockd acquire` sends for a TTL below a day or of a day: a freeze on a
          monitored job, and otherwise while the TTL is a day.
        - `process`, as `lockd run`, `lockd hold` and `with-lock` send for a TTL above a minute: no freeze.
        - Unmarked: a freeze while the TTL is a day.
    MinimumHold:
      $ref: "#/components/schemas/Duration"
      description: |
        For how long after the grant each lock stays closed to others, even if its holder releases it sooner, revokes
        the lease or dies. Of a `shared` or `permit` lock, only the holder's part stays taken. At most 24h; `0s` and the
        default mean none. Not with `lease`. A `shared` or `permit` lock that has 1,000 holders and waiters refuses it
        with 429 `quota_exceeded`.

        The grant permits work for the hold or the `ttl`, whichever is longer. Each keepalive permits at least half the
        hold, up to five minutes. A holder that sends nothing for its `ttl` is reported as `silent`.

        A release with `lock_delay` replaces the hold, and a forced release ends it. A grant that is cancelled or
        withdrawn loses it. One whose response is lost keeps it, so retry with the same Idempotency-Key.

        Without `wait` and `any`, a refusal has the verdict `job`. During a rolling upgrade, the acquire gets 400 for
        the field `hold` until all nodes support it.
    LeaseID: {type: string, pattern: "^[0-9a-v]{32}$", description: A lease's name. Knowing it gives no power over the lease.}
    LeaseSecret: {type: string, pattern: "^[0-9a-v]{32}\\.[A-Za-z0-9_-]{22,42}$", description: A lease's id and the proof that this is its holder. Not to be shown to others.}
    MillisHeard: {type: integer, format: int64, minimum: 0, description: The time since the lease's client was last seen. Absent if unknown.}
    MillisLeft:
      type: integer
      format: int64
      minimum: 0
      description: |
        The time until the lease expires. It permits no work. Absent if unknown. Holders whose leases have their home in
        another group than the lock are looked up there, oldest first: 200 for a read, and 8 for a refusal.
    MillisValid:
      type: integer
      format: int64
      minimum: 0
      description: |
        For how long this response permits work: until the lease expires, but with a long lease for an hour at most. The
        hour of a grant covers only the locks in that grant. Absent if unknown.
    MillisWaited:
      type: integer
      format: int64
      minimum: 0
      description: |
        How long this request waited; 0 if a retry returns an earlier success. You may rely on a grant until `waited_ms` + `expires_in_ms`
        after you sent the request, less 2 % and 100 ms.

    AcquireRequest:
      type: object
      properties:
        lease: {$ref: "#/components/schemas/LeaseSecret"}
        ttl: {$ref: "#/components/schemas/TTL", description: "For a new one-shot lease; by default 30s. Not with `lease`."}
        hold: {$ref: "#/components/schemas/MinimumHold"}
        owner: {$ref: "#/components/schemas/Owner"}
        mode: {$ref: "#/components/schemas/Mode"}
        permits: {type: integer, format: int64, minimum: 1, maximum: 1000000, description: "With mode `permit` only: at most `limit`, and 1 if omitted."}
        limit: {type: integer, format: int64, minimum: 1, maximum: 1000000, description: "Needed with mode `permit`, unless there is a `pool`. How many permits there are."}
        slots: {$ref: "#/components/schemas/WantsSlots"}
        pool: {$ref: "#/components/schemas/Pool"}
        resize:
          type: boolean
          default: false
          description: |
            With mode `permit` only. `limit` is the lock's from now on, whether this request is granted or not. Nobody loses
            a permit. A waiting request for more permits than the limit is refused with `mode_conflict`.
        supersede:
          type: boolean
          description: |
            Cancels the waiting request for this lock that also has `supersede`, and takes its place. That request gets
            409 `superseded`. A refused acquire cancels nothing. A retry with the same Idempotency-Key never cancels a
            newer request, and may have another `wait`. If its request has left the queue, it gets `superseded` if a
            newer one has come since, and else queues again. A lock forgets its newest request once it is free and has
            no queue and no rank.
        rank: {$ref: "#/components/schemas/Rank", description: "Implies `supersede`. The acquire gets 409 `superseded` if the lock has queued or granted a greater rank in the last 24 hours."}
        again:
          type: boolean
          default: false
          description: |
            Repeats a job whose last run has released the lock with an `exit_status` other than 0, even during that run's
            `hold` or `lock_delay`. In all other cases, and if the lock has a holder, a waiter or another lock-delay, the
            acquire gets 409 `lock_held`, whose `detail` says why. Only with mode `exclusive`, and not with `wait`,
            `lease`, `supersede` or `rank`.
        wait: {$ref: "#/components/schemas/Duration", description: "How long to wait in the queue: at most 10m, by default not at all."}
        metadata: {$ref: "#/components/schemas/Metadata"}
    Grant:
      type: object
      required: [namespace, lock, mode, permits, lease, lease_id, token, owner, ttl, waited_ms, acquired_at]
      properties:
        namespace: {$ref: "#/components/schemas/NamespaceName"}
        lock: {$ref: "#/components/schemas/LockName"}
        mode: {$ref: "#/components/schemas/Mode"}
        permits: {type: integer, format: int64, minimum: 1}
        slots: {$ref: "#/components/schemas/Slots"}
        resources: {$ref: "#/components/schemas/Resources"}
        lease: {$ref: "#/components/schemas/LeaseSecret"}
        lease_id: {$ref: "#/components/schemas/LeaseID"}
        token: {$ref: "#/components/schemas/Token"}
        owner: {$ref: "#/components/schemas/Owner"}
        ttl: {$ref: "#/components/schemas/AnsweredDuration"}
        expires_in_ms: {$ref: "#/components/schemas/MillisValid"}
        waited_ms: {$ref: "#/components/schemas/MillisWaited"}
        acquired_at: {$ref: "#/components/schemas/Time"}
        repeated: {$ref: "#/components/schemas/Repeated"}
    Repeated: {type: boolean, description: "True if this request made no new grant: the lease had the locks already, or the Idempotency-Key was used before. Absent otherwise."}
    ReleaseDelay: {$ref: "#/components/schemas/Duration", description: "At most 24h. How long the lock stays closed to others after its release; of a `shared` or `permit` lock only the released part stays taken. It replaces the rest of the acquire's `hold`, so `0s` opens the lock."}
    ExitStatus: {type: integer, format: int64, description: "How the holder's work ended; 0 is a success. Anything but a number from 0 to 255 is recorded as 255. Like `reason`, it is no part of an Idempotency-Key's request: a retry may differ, and the first report counts."}
    ReportReason: {type: string, description: "A holder's words about the end of its work, for everybody who may read the lock. The text is cut to 256 bytes, and control characters, invalid UTF-8 and lockd's secrets are replaced."}
    LockHistory:
      type: object
      required: [holds]
      properties:
        holds:
          type: array
          maxItems: 32
          description: In the order in which they ended, the newest first.
          items: {$ref: "#/components/schemas/PastHold"}
        last_success_at: {$ref: "#/components/schemas/Time", description: "The end of the last hold with `exit_status` 0, even if that is no longer in `holds`."}
    PastHold:
      type: object
      required: [token, owner, acquired_at, ended_at, end]
      properties:
        token: {$ref: "#/components/schemas/Token"}
        owner: {$ref: "#/components/schemas/Owner"}
        acquired_at: {$ref: "#/components/schemas/Time"}
        ended_at: {$ref: "#/components/schemas/Time", description: "By the clock of another node, it can be before `acquired_at`."}
        end: {type: string, enum: [released, expired, forced]}
        exit_status: {$ref: "#/components/schemas/ExitStatus"}
        reason: {type: string, description: "Of the holder's report, or of the forced release."}
        forced_by: {type: string, description: "The name of the caller that forced it, for callers with `force` for this lock."}
        no_run:
          type: boolean
          description: |
            Present and true for a hold without an `exit_status` whose end says nothing about the job: a `Freeze`, a
            retirement, or a holder of a monitored job without `overdue_after` that was a reader or has released the
            lock. An unmarked lease of a day is a freeze here only if the job is monitored.
    JobPage:
      type: object
      required: [jobs]
      properties:
        jobs: {type: array, items: {$ref: "#/components/schemas/Job"}}
        last_evicted_at:
          $ref: "#/components/schemas/Time"
          description: |
            When a group that was read last forgot a monitored job for lack of room, if ever. Such a job is missing
            until it runs again. It may have been in any namespace of that group.
        next: {$ref: "#/components/schemas/Next"}
    Job:
      type: object
      description: A run is a hold that had an `exit_status`, has expired, or was forced, unless it has `no_run`.
      required: [namespace, lock, state, monitored, recent_runs, holders, holders_count]
      properties:
        namespace: {$ref: "#/components/schemas/NamespaceName"}
        lock: {$ref: "#/components/schemas/LockName"}
        state:
          type: string
          enum: [failed, overdue, succeeded, running]
          description: |
            `failed` if the last run did not end with status 0. Otherwise `overdue` if the job is monitored and has no
            success within `overdue_after`, by the responding node's clock, or if that value is not a positive time.
            A success more than an hour in the future does not count.

            A run in progress changes the state only if it has `overdue_after` and the job is not monitored yet. The job
            is `overdue` once that time has passed since the grant. Until then, it is `running` if it has never
            reported a status.
        detail:
          type: string
          description: |
            Says, for people, that `overdue_after` is not a time, that a run is dated in the future, that the first run
            has not ended, that no status was ever reported, or until when a forced release keeps the lock closed.
        monitored: {type: boolean, description: "True once a hold with `overdue_after` has ended, is overdue or is silent."}
        overdue_after: {type: string, description: "As the job has sent it, cut to 32 bytes.", examples: [26h, 8d]}
        last_run: {$ref: "#/components/schemas/PastHold", description: Absent if none is remembered.}
        last_success_at: {$ref: "#/components/schemas/Time", description: The end of the last run with status 0.}
        recent_runs:
          type: array
          maxItems: 32
          description: How each remembered run has ended, the newest first.
          items: {type: string, enum: [succeeded, failed, expired, forced]}
        holders:
          type: array
          maxItems: 10
          description: The oldest current holders.
          items: {$ref: "#/components/schemas/Holder"}
        holders_count: {type: integer, format: int64, minimum: 0, description: The number of all current holders.}
    ReleaseRequest:
      type: object
      required: [lease]
      properties:
        lease: {$ref: "#/components/schemas/LeaseSecret"}
        token: {$ref: "#/components/schemas/Token"}
        lock_delay: {$ref: "#/components/schemas/ReleaseDelay"}
        exit_status: {$ref: "#/components/schemas/ExitStatus"}
        reason: {$ref: "#/components/schemas/ReportReason"}
    Release:
      type: object
      required: [released]
      properties:
        released: {type: boolean}
        cancelled: {type: boolean, description: The lease was still waiting; it has left the queue.}
        token: {$ref: "#/components/schemas/Token"}
    VerifyRequest:
      type: object
      required: [token]
      properties:
        token: {$ref: "#/components/schemas/Token"}
        holders_after: {$ref: "#/components/schemas/Token", description: The `holders_next` of the previous page.}
    Verification:
      type: object
      required: [valid, current_tokens, last_token]
      properties:
        valid: {type: boolean}
        slots: {$ref: "#/components/schemas/Slots"}
        resources: {$ref: "#/components/schemas/Resources"}
        current_tokens: {type: array, maxItems: 100, items: {$ref: "#/components/schemas/Token"}, description: The tokens of one page of holders; `valid` covers all holders.}
        holders_next: {$ref: "#/components/schemas/HoldersNext"}
        last_token: {$ref: "#/components/schemas/Index"}
    ForceReleaseRequest:
      type: object
      required: [reason]
      properties:
        reason: {type: string, maxLength: 1024, description: For the audit log and the watchers.}
        token: {$ref: "#/components/schemas/Token"}
        lock_delay: {$ref: "#/components/schemas/ReleaseDelay", description: "At most 24h; by default as long as the holder may rely on the lock, which is 1h for a long lease. `0s` does not wait for the holder, and also opens a closed lock. A delay of the holder's TTL or more is extended if the holder may rely on a longer TTL that it had before, or has set since. Without `token`, the longest delay can apply to all holders."}
    Rank: {type: integer, format: int64, minimum: 1, maximum: 9007199254740991, description: "Orders superseding acquires, like the number of a CI run."}
    ClearRankRequest:
      type: object
      required: [reason]
      properties:
        reason: {type: string, maxLength: 1024, description: For the audit log.}
        rank: {$ref: "#/components/schemas/Rank", description: "Clear it only if the lock has this one."}
    ClearedRank:
      type: object
      required: [cleared]
      properties:
        cleared: {type: boolean, description: "False if the lock had no rank, or another one."}
    ForceReleaseLeaseRequest:
      type: object
      required: [reason]
      properties:
        reason: {type: string, maxLength: 1024, description: For the audit log and the watchers.}
        lock_delay: {$ref: "#/components/schemas/ReleaseDelay", description: "At most 24h; by default as long as the holder may rely on the lease, which is 1h for a long lease."}
    ForceRelease:
      type: object
      required: [released]
      properties:
        released:
          type: array
          items:
            type: object
            required: [lease_id, token]
            properties:
              lease_id: {$ref: "#/components/schemas/LeaseID"}
              token: {$ref: "#/components/schemas/Token"}
        released_count: {$ref: "#/components/schemas/ReleasedCount"}

    HoldersCount: {type: integer, format: int64, minimum: 0, description: How many there are. One response lists 100 at most.}
    HoldersNext:
      type: integer
      format: int64
      minimum: 1
      description: |
        The token of the last listed holder, if more follow. Read the lock, or verify, with it as `holders_after`. A page
        with much metadata has fewer than 100 holders.

        Each page is a separate read: a holder that stays is listed exactly once, and pages with the same `index` are
        consistent.
    ReleasedCount:
      type: integer
      format: int64
      minimum: 1
      description: |
        How many were released, if `released` is incomplete. It lists the first 10,000, and omits locks that the request
        has not named and the caller may not read.
    NameOrEmpty: {type: string, description: "The name of a namespace or lock, or empty if the caller may not read it."}
    Holder:
      type: object
      required: [lease_id, owner, mode, permits, token, acquired_at, metadata]
      properties:
        lease_id: {$ref: "#/components/schemas/LeaseID"}
        owner: {$ref: "#/components/schemas/Owner"}
        mode: {$ref: "#/components/schemas/Mode"}
        permits: {type: integer, format: int64, minimum: 1}
        slots: {$ref: "#/components/schemas/Slots"}
        resources: {$ref: "#/components/schemas/Resources"}
        token: {$ref: "#/components/schemas/Token"}
        acquired_at: {$ref: "#/components/schemas/Time"}
        metadata: {$ref: "#/components/schemas/Metadata"}
        expires_in_ms: {$ref: "#/components/schemas/MillisLeft"}
        heard_ms: {$ref: "#/components/schemas/MillisHeard"}
        ttl_ms:
          type: integer
          format: int64
          minimum: 1
          description: |
            The current TTL of the holder's lease; absent if unknown. If `heard_ms` is greater, the holder is dead or
            cut off, and may still be working: only its `hold` or an earlier, longer TTL keeps its lock.
        hold_ms: {type: integer, format: int64, minimum: 1, description: "The whole `hold` of its acquire, which began at `acquired_at`. Absent if it had none."}
        freeze: {$ref: "#/components/schemas/Freeze"}
    Waiter:
      type: object
      required: [lease_id, owner, mode, permits, position, metadata]
      properties:
        lease_id: {$ref: "#/components/schemas/LeaseID"}
        owner: {$ref: "#/components/schemas/Owner"}
        mode: {$ref: "#/components/schemas/Mode"}
        permits: {type: integer, format: int64, minimum: 1}
        position: {type: integer, format: int64, minimum: 1, description: 1 is next.}
        supersede: {type: boolean, description: "A newer acquire with `supersede` replaces this request; absent otherwise."}
        any: {type: boolean, description: "The request leaves the queue if it gets another lock; absent otherwise."}
        rank: {$ref: "#/components/schemas/Rank", description: "Absent if the request has none."}
        queued_at: {type: string, format: date-time, description: "By the clock of a node; absent if it is not known."}
        waited_ms: {type: integer, format: int64, minimum: 0, description: "The time since queued_at, by the clocks of two nodes."}
        metadata: {$ref: "#/components/schemas/Metadata"}
    Lock:
      type: object
      required: [namespace, lock, held, mode, limit, holders, holders_count, queue, queue_length, last_token, index]
      properties:
        namespace: {$ref: "#/components/schemas/NamespaceName"}
        lock: {$ref: "#/components/schemas/LockName"}
        held: {type: boolean}
        reserved: {$ref: "#/components/schemas/Reserved"}
        mode: {$ref: "#/components/schemas/Mode"}
        limit: {type: integer, format: int64, minimum: 0, description: "For mode `permit`, else 0."}
        pool: {$ref: "#/components/schemas/Pool"}
        holders: {type: array, maxItems: 100, items: {$ref: "#/components/schemas/Holder"}}
        holders_count: {$ref: "#/components/schemas/HoldersCount"}
        holders_next: {$ref: "#/components/schemas/HoldersNext"}
        queue: {type: array, maxItems: 100, items: {$ref: "#/components/schemas/Waiter"}, description: The first 100.}
        queue_length: {type: integer, format: int64, minimum: 0}
        closed_for_ms: {type: integer, format: int64, minimum: 0, description: "While a lock-delay runs, or the `hold` of a holder that has left."}
        rank: {$ref: "#/components/schemas/Rank", description: "The greatest one that the lock remembers; absent if it has none."}
        last_token: {$ref: "#/components/schemas/Index", description: Never below the last token granted. It may be higher unless the lock is held exclusively.}
        index: {$ref: "#/components/schemas/Index"}
        job: {$ref: "#/components/schemas/JobVerdict"}
    JobVerdict:
      type: object
      description: The response to the header `Lockd-Job`, or to an acquire with `hold`. Programs act on `recheck` and `harmless`.
      required: [verdict, harmless, detail, namespace, lock]
      properties:
        verdict:
          type: string
          description: |
            Later releases may add values. These are harmless:

            - `busy`: the lock is taken, and nothing suggests a failure.
            - `done`: a run has released the lock, with the status 0 or with none.
            - `pending`: a run seems to have the lock, but has not renewed it since the refusal. Only a TTL of up to a
              minute is waited for; with a longer one, the holder is `busy` until it is `silent`.

            These are not:

            - `failed`: the run has failed, has expired or was taken away.
            - `silent`: no holder has renewed its lease within its TTL.
            - `no_run`: something else keeps the job out. That is a `Freeze`, a pause, a holder in another mode, or the
              retirement of the job. A pause has neither a `hold` nor `overdue_after`. Either its `lockd_holder` is
              `unattended`, or it is unmarked and its TTL exceeds the job's TTL, the job's hold and a minute. An
              unmarked lease of a day with `overdue_after` and no `hold` counts as a run only if the job's own hold or
              TTL is a day.
            - `outdated`: the lock is still closed after the run of an earlier period. That run has ended more than the
              hold ago, plus a margin of half the hold and at least ten seconds.
            - `queued`: no run has all of the job's locks, because one is free, or two are held, or were left
              closed, by different runs.
            - `unknown`: the holder's lease or the end of the last run cannot be read, or is not recorded.
        harmless: {type: boolean, description: "Another run stands for the refused one. Otherwise the job may be done on no host."}
        detail: {type: string, description: One sentence for people. It contains users' text.}
        namespace: {$ref: "#/components/schemas/NamespaceName"}
        lock: {$ref: "#/components/schemas/LockName"}
        recheck:
          type: string
          description: |
            Present if the verdict is not final. After `retry_after_ms`, read this lock with the value in the header
            `Lockd-Job`. Never acquire again instead. The rechecks end within about five minutes.
        retry_after_ms: {type: integer, format: int64, minimum: 1}
    Reserved: {type: boolean, description: "True if a multi-lock that is not decided yet, or a forced release in progress, has reserved the lock: nobody else is granted it meanwhile. Absent otherwise."}
    LockPage:
      type: object
      required: [locks]
      properties:
        locks: {type: array, items: {$ref: "#/components/schemas/Lock"}}
        next: {$ref: "#/components/schemas/Next"}
    NamespacePage:
      type: object
      required: [namespaces]
      properties:
        namespaces: {type: array, items: {$ref: "#/components/schemas/NamespaceName"}}
        next: {$ref: "#/components/schemas/Next"}
    Next: {type: string, description: Goes into `after` for the next page; the last page has none.}
    Waits:
      type: object
      required: [waits, deadlocks]
      properties:
        waits: {type: array, items: {$ref: "#/components/schemas/Wait"}}
        waits_count: {type: integer, format: int64, minimum: 0, description: All waits; only for callers who may read all locks.}
        deadlocks:
          type: array
          items:
            type: array
            description: Each lease waits for the next one, and the last for the first.
            items:
              type: object
              required: [lease_id, owner, waits_for]
              properties:
                lease_id: {$ref: "#/components/schemas/LeaseID"}
                owner: {$ref: "#/components/schemas/Owner"}
                waiting_lease_id:
                  $ref: "#/components/schemas/LeaseID"
                  description: Present if the caller that holds the lease waits under another one, and has sent `Lockd-Holding`.
                behind_multilock:
                  type: boolean
                  description: Present if the next lease does not hold the lock, but blocks it with a waiting multi-lock.
                waits_for:
                  type: object
                  required: [namespace, lock]
                  properties:
                    namespace: {$ref: "#/components/schemas/NamespaceName"}
                    lock: {$ref: "#/components/schemas/LockName"}
        missing_groups:
          type: array
          description: Groups that did not respond. The waits of their locks are missing, and all deadlocks if the system group 0 is one of them.
          items: {type: integer, format: int64, minimum: 0}
    Wait:
      type: object
      required: [namespace, lock, lease_id, owner, queued_at, waited_ms, behind, behind_count]
      properties:
        namespace: {$ref: "#/components/schemas/NamespaceName"}
        lock: {$ref: "#/components/schemas/LockName"}
        lease_id: {$ref: "#/components/schemas/LeaseID"}
        owner: {$ref: "#/components/schemas/Owner"}
        queued_at: {$ref: "#/components/schemas/Time"}
        waited_ms: {type: integer, format: int64, minimum: 0, description: "The time since queued_at, by the clocks of two nodes."}
        any: {type: boolean, description: "Present if the request waits for any one of several locks. It is listed once, with the first of them by name."}
        mode: {type: string, enum: [exclusive, shared, permit], description: In which the lock is held. Absent if it is not.}
        limit: {type: integer, format: int64, minimum: 1, description: Only with the mode `permit`.}
        behind:
          type: array
          maxItems: 10
          description: The first holders of the lock.
          items:
            type: object
            required: [lease_id, owner, held_ms]
            properties:
              lease_id: {$ref: "#/components/schemas/LeaseID"}
              owner: {$ref: "#/components/schemas/Owner"}
              held_ms: {type: integer, format: int64, minimum: 0}
              heard_ms: {$ref: "#/components/schemas/MillisHeard"}
              expires_in_ms: {type: integer, format: int64, minimum: 1, description: The time that is left of its lease. Absent if unknown.}
              ttl_ms: {type: integer, format: int64, minimum: 1, description: The TTL of its lease. Absent if unknown.}
              freeze: {$ref: "#/components/schemas/Freeze"}
        behind_count: {type: integer, format: int64, minimum: 0, description: All holders of the lock.}
        reserved: {type: boolean, description: Present if a multi-lock or a forced release has reserved the lock.}
        closed_for_ms: {type: integer, format: int64, minimum: 1, description: Present while a lock-delay keeps the lock closed.}
        multilock:
          type: object
          description: |
            The multi-lock that has reserved the lock, or heads its queue while it waits for another lock. It blocks the
            request even if the lock is free. The waits with its `lease_id` show what it waits for.
          required: [lease_id, owner]
          properties:
            lease_id: {$ref: "#/components/schemas/LeaseID"}
            owner: {$ref: "#/components/schemas/Owner"}
    Event:
      type: object
      required: [type]
      properties:
        index: {$ref: "#/components/schemas/Index"}
        type: {type: string, enum: [acquired, released, expired, queued, cancelled, forced, updated, lost]}
        namespace: {$ref: "#/components/schemas/NamespaceName"}
        lock: {$ref: "#/components/schemas/LockName"}
        lease_id: {$ref: "#/components/schemas/LeaseID"}
        owner: {$ref: "#/components/schemas/Owner"}
        mode: {$ref: "#/components/schemas/Mode"}
        token: {$ref: "#/components/schemas/Token"}
        slots: {$ref: "#/components/schemas/Slots"}
        resources: {$ref: "#/components/schemas/Resources"}
        exit_status: {$ref: "#/components/schemas/ExitStatus"}
        reason: {type: string}
        at: {$ref: "#/components/schemas/Time"}

    LeaseRequest:
      type: object
      properties:
        namespace: {$ref: "#/components/schemas/NamespaceName", default: default}
        owner: {$ref: "#/components/schemas/Owner"}
        ttl: {$ref: "#/components/schemas/TTL", description: "By default 30s."}
        metadata: {$ref: "#/components/schemas/Metadata"}
        lock_delay: {$ref: "#/components/schemas/Duration", description: "How long its locks stay closed after it has expired: at most 60s, by default not at all."}
    NewLease:
      type: object
      required: [lease, lease_id, namespace, owner, ttl]
      properties:
        lease: {$ref: "#/components/schemas/LeaseSecret"}
        lease_id: {$ref: "#/components/schemas/LeaseID"}
        namespace: {$ref: "#/components/schemas/NamespaceName"}
        owner: {$ref: "#/components/schemas/Owner"}
        ttl: {$ref: "#/components/schemas/AnsweredDuration"}
        expires_in_ms: {$ref: "#/components/schemas/MillisValid"}
    Lease:
      type: object
      required: [lease_id, namespace, owner, ttl, lock_delay, metadata, locks, waiting]
      properties:
        lease_id: {$ref: "#/components/schemas/LeaseID"}
        namespace: {$ref: "#/components/schemas/NameOrEmpty"}
        owner: {$ref: "#/components/schemas/Owner"}
        by: {type: string, description: "The name of the caller that made it, in a secured cluster."}
        ttl: {$ref: "#/components/schemas/AnsweredDuration"}
        expires_in_ms: {$ref: "#/components/schemas/MillisLeft"}
        heard_ms: {$ref: "#/components/schemas/MillisHeard"}
        lock_delay: {$ref: "#/components/schemas/AnsweredDuration"}
        metadata: {$ref: "#/components/schemas/Metadata"}
        freeze: {$ref: "#/components/schemas/Freeze"}
        locks: {type: array, items: {$ref: "#/components/schemas/Hold"}}
        waiting:
          type: array
          items:
            type: object
            required: [namespace, lock, mode]
            properties:
              namespace: {$ref: "#/components/schemas/NamespaceName"}
              lock: {$ref: "#/components/schemas/LockName"}
              mode: {$ref: "#/components/schemas/Mode"}
              owner: {type: string, description: Present if it differs from the owner of the lease.}
              queued_at: {type: string, format: date-time, description: Can be absent for a multi-lock.}
    Hold:
      type: object
      required: [namespace, lock, mode, token]
      properties:
        owner: {type: string, description: "In a lease, present if it differs from the owner of the lease."}
        acquired_at: {type: string, format: date-time, description: Present in a lease.}
        namespace: {$ref: "#/components/schemas/NamespaceName"}
        lock: {$ref: "#/components/schemas/LockName"}
        mode: {$ref: "#/components/schemas/Mode"}
        token: {$ref: "#/components/schemas/Token"}
        slots: {$ref: "#/components/schemas/Slots"}
        resources: {$ref: "#/components/schemas/Resources"}
    LeasePage:
      type: object
      required: [leases]
      properties:
        leases: {type: array, items: {$ref: "#/components/schemas/Lease"}}
        next: {$ref: "#/components/schemas/Next"}
    Released:
      type: object
      required: [namespace, lock, token]
      properties:
        namespace: {$ref: "#/components/schemas/NamespaceName"}
        lock: {$ref: "#/components/schemas/LockName"}
        token: {$ref: "#/components/schemas/Token"}
    Revocation:
      type: object
      required: [released]
      properties:
        released: {type: array, items: {$ref: "#/components/schemas/Released"}}
        released_count: {$ref: "#/components/schemas/ReleasedCount"}
    Renewal:
      type: object
      required: [lease_id, ttl]
      properties:
        lease_id: {$ref: "#/components/schemas/LeaseID"}
        ttl: {$ref: "#/components/schemas/AnsweredDuration"}
        expires_in_ms: {$ref: "#/components/schemas/MillisValid"}
        lease:
          allOf: [{$ref: "#/components/schemas/LeaseSecret"}]
          description: Present if the secret has changed, because its key was replaced. Use this one from now on.
        lost:
          type: array
          maxItems: 100
          description: |
            The latest locks that were taken from the lease by force, until it gets them again. Absent if there are none.
            Those that the caller may not read share one entry with empty names.
          items:
            type: object
            required: [namespace, lock, token, reason]
            properties:
              namespace: {$ref: "#/components/schemas/NameOrEmpty"}
              lock: {$ref: "#/components/schemas/NameOrEmpty"}
              token: {$ref: "#/components/schemas/Token"}
              reason: {type: string}
        lost_count:
          type: integer
          format: int64
          minimum: 1
          description: |
            The number of lost locks. Present with `lost`. If it exceeds the length of `lost`, treat all locks of the
            lease as lost. With an entry without a name it always does, so it can then be one too high.
    RevokeRequest:
      type: object
      required: [lease]
      properties:
        lease: {$ref: "#/components/schemas/LeaseSecret"}
    LockKeepaliveRequest:
      type: object
      required: [lease]
      properties:
        lease: {$ref: "#/components/schemas/LeaseSecret"}
        token: {$ref: "#/components/schemas/Token"}
        ttl: {$ref: "#/components/schemas/TTL", description: As in `ChangeTTLRequest`.}
    MultilockKeepaliveRequest:
      type: object
      required: [lease]
      properties:
        lease: {$ref: "#/components/schemas/LeaseSecret"}
        locks: {type: array, minItems: 1, maxItems: 64, items: {$ref: "#/components/schemas/LockToken"}}
        ttl: {$ref: "#/components/schemas/TTL", description: As in `ChangeTTLRequest`.}
    LockToken:
      type: object
      description: A lock and, with `token`, one grant of it.
      required: [namespace, lock]
      properties:
        namespace: {$ref: "#/components/schemas/NamespaceName"}
        lock: {$ref: "#/components/schemas/LockName"}
        token: {$ref: "#/components/schemas/Token"}
    ChangeTTLRequest:
      type: object
      properties:
        ttl:
          $ref: "#/components/schemas/TTL"
          description: |
            The TTL from now on. By default, the TTL stays as it is. A shorter one never ends the lease before the
            time of an earlier response, nor a long lease before its current end. A change from a day or less to more
            than a day, or back, is refused. A long lease's current TTL needs no unit `d` here.
    KeepaliveRequest:
      type: object
      required: [leases]
      properties:
        leases: {type: array, maxItems: 1000, items: {type: string}}
    Renewals:
      type: object
      required: [results]
      properties:
        results:
          type: array
          items:
            anyOf:
              - {$ref: "#/components/schemas/Renewal"}
              - type: object
                required: [lease_id, code]
                properties:
                  lease_id: {type: string, description: Empty if the text had no lease's id.}
                  code: {type: string, enum: [lease_not_found, unavailable, outcome_unknown, internal]}

    BatchRequest:
      type: object
      required: [operations]
      properties:
        lane:
          type: string
          pattern: "^[ -~]{16,128}$"
          description: A random secret that names a series of batches, of which one is in flight. Not with an Idempotency-Key.
        sequence:
          type: integer
          format: int64
          minimum: 1
          maximum: 9007199254740991
          description: Needed with `lane`, and greater for each new batch of the lane.
        ttl: {$ref: "#/components/schemas/TTL", description: "For the lease of each acquire; by default 30s."}
        owner: {$ref: "#/components/schemas/Owner"}
        metadata: {$ref: "#/components/schemas/Metadata"}
        operations: {type: array, minItems: 1, maxItems: 256, items: {$ref: "#/components/schemas/BatchOperation"}}
    BatchOperation:
      x-ogen-name: BatchItem # its name for the operation batch is BatchOperation
      type: object
      description: |
        An acquire needs `lock`, and may have `mode`, `permits`, `limit`, `slots` and `pool`. A release needs `lock` and
        `lease`, and may have `token` and `lock_delay`. A locate has only `namespace`.

        A release never cancels a wait. An acquire cannot have a `hold`.
      required: [op, namespace]
      properties:
        op: {type: string, enum: [acquire, release, locate]}
        namespace: {$ref: "#/components/schemas/NamespaceName"}
        lock: {$ref: "#/components/schemas/LockName"}
        mode: {$ref: "#/components/schemas/Mode"}
        permits: {type: integer, format: int64, minimum: 1, maximum: 1000000}
        limit: {type: integer, format: int64, minimum: 1, maximum: 1000000}
        slots: {$ref: "#/components/schemas/WantsSlots"}
        pool: {$ref: "#/components/schemas/Pool"}
        lease: {$ref: "#/components/schemas/LeaseSecret"}
        token: {$ref: "#/components/schemas/Token"}
        lock_delay: {$ref: "#/components/schemas/ReleaseDelay"}
    BatchResults:
      type: object
      required: [results]
      properties:
        results: {type: array, items: {$ref: "#/components/schemas/BatchResult"}}
    BatchResult:
      type: object
      description: |
        A failure has `code` and `detail`. A grant has `lease` and `token`, a release the released `token`, and a locate
        only `group`. These codes have a special meaning in a batch:

        - `invalid_request`: this operation is malformed. Invalid JSON, a duplicate field or a wrong field outside
          `operations` fails the whole request with 400.
        - `lock_held`: as for a single lock, but without the holders.
        - `not_batchable`: use the route for a single lock. For example, a multi-lock has reserved the lock, the release
          concerns another group too, or the pools of the batch exceed 256 KiB.
        - `idempotency_mismatch`, `stale_sequence`: the key was used for another batch in this group, or the lane for
          another or a later one. Other groups do not know that, and carry out their operations.
      properties:
        group: {type: integer, format: int64, minimum: 1, description: The namespace's group. Absent if the operation failed before the node looked it up.}
        code: {type: string, description: As in a Problem.}
        detail: {type: string, description: "For people. With `invalid_request`, it begins with the wrong member."}
        lease: {$ref: "#/components/schemas/LeaseSecret"}
        token: {$ref: "#/components/schemas/Token"}
        slots: {$ref: "#/components/schemas/Slots"}
        resources: {$ref: "#/components/schemas/Resources"}
        expires_in_ms: {$ref: "#/components/schemas/MillisValid"}
        repeated: {type: boolean, description: True if an earlier request with this batch made the grant. Absent otherwise.}

    MultilockRequest:
      type: object
      required: [locks]
      properties:
        locks:
          type: array
          minItems: 1
          maxItems: 64
          items:
            type: object
            required: [namespace, lock]
            properties:
              namespace: {$ref: "#/components/schemas/NamespaceName"}
              lock: {$ref: "#/components/schemas/LockName"}
              mode: {$ref: "#/components/schemas/Mode"}
              permits: {type: integer, format: int64, minimum: 1, maximum: 1000000}
              limit: {type: integer, format: int64, minimum: 1, maximum: 1000000}
              slots: {$ref: "#/components/schemas/WantsSlots"}
              pool: {$ref: "#/components/schemas/Pool"}
        any:
          type: boolean
          description: |
            Grants exactly one of the locks: the first in the list that is free, or the first that becomes free. The
            locks must be exclusive and in one namespace, and `lease` must be absent. A name must not look like a list:
            it has no comma, no outer space, and not its namespace after a space. The caller needs `lock` for each. The
            request is part of a deadlock only if all its locks are.
        lease: {$ref: "#/components/schemas/LeaseSecret"}
        ttl: {$ref: "#/components/schemas/TTL"}
        hold: {$ref: "#/components/schemas/MinimumHold"}
        owner: {$ref: "#/components/schemas/Owner"}
        wait: {$ref: "#/components/schemas/Duration"}
        metadata: {$ref: "#/components/schemas/Metadata"}
    MultilockGrant:
      type: object
      required: [lease, lease_id, ttl, waited_ms, grants]
      properties:
        lease: {$ref: "#/components/schemas/LeaseSecret"}
        lease_id: {$ref: "#/components/schemas/LeaseID"}
        ttl: {$ref: "#/components/schemas/AnsweredDuration"}
        expires_in_ms: {$ref: "#/components/schemas/MillisValid"}
        waited_ms: {$ref: "#/components/schemas/MillisWaited"}
        grants: {type: array, items: {$ref: "#/components/schemas/Hold"}, description: In request order. With `any` there is one.}
        repeated: {$ref: "#/components/schemas/Repeated"}
    MultilockReleaseRequest:
      type: object
      required: [lease]
      properties:
        lease: {$ref: "#/components/schemas/LeaseSecret"}
        locks:
          type: array
          minItems: 1
          maxItems: 64
          description: Without it, all locks of the lease.
          items:
            type: object
            required: [namespace, lock]
            properties:
              namespace: {$ref: "#/components/schemas/NamespaceName"}
              lock: {$ref: "#/components/schemas/LockName"}
              token: {$ref: "#/components/schemas/Token"}
        lock_delay: {$ref: "#/components/schemas/ReleaseDelay"}
        exit_status: {$ref: "#/components/schemas/ExitStatus"}
        reason: {$ref: "#/components/schemas/ReportReason"}
    MultilockRelease:
      type: object
      required: [released, not_held]
      properties:
        released: {type: array, items: {$ref: "#/components/schemas/Released"}}
        released_count: {$ref: "#/components/schemas/ReleasedCount"}
        not_held:
          type: array
          items:
            type: object
            required: [namespace, lock]
            properties:
              namespace: {$ref: "#/components/schemas/NamespaceName"}
              lock: {$ref: "#/components/schemas/LockName"}

    Cluster:
      type: object
      required: [id, version, node, format, nodes, groups, epoch, moves]
      properties:
        id: {type: string}
        version: {type: string, description: The version of the responding node.}
        node: {type: string, description: The responding node.}
        tolerated_failures:
          type: integer
          format: int64
          description: >-
            How many more nodes may fail, whichever they are, before a group loses its majority; negative if one has
            none. Only voters count that are up, have their data and a responding disk, reach the other nodes, and keep
            up with their leader.
        ttl_bound_ms:
          type: integer
          format: int64
          minimum: 1
          description: |
            For how long a reset closes a group by default: the longest TTL ever used, with its lock-delay, rounded up.
            A long lease counts as an hour.
        closures:
          type: array
          description: Where no lock is granted after a restore or a reset, and until about when. Omitted if empty.
          items:
            type: object
            required: [closed_for_ms, until]
            properties:
              group: {type: integer, format: int64, minimum: 1, description: "Omitted after a restore, which closes all groups."}
              closed_for_ms: {type: integer, format: int64, minimum: 1}
              until: {type: string, format: date-time}
              waiting: {type: boolean, description: "The time does not run yet, because other groups have not ended the affected leases."}
        tables:
          type: array
          description: >-
            Every table that is full or nearly full, and for a caller with `read` for all locks also the fullest one of
            each name. The fullest comes first. Like the next two lists, it can be some seconds old, lacks the nodes
            that do not report, and is omitted if it is empty.
          items:
            type: object
            required: [table, ratio, state]
            properties:
              table:
                type: string
                description: "`locks`, `keys` or `lanes` in a group; `memory`, `connections` or `waits` on a node. Later releases may add others."
              group: {type: integer, format: int64, minimum: 1, description: Omitted for the table of a node.}
              node: {type: string, description: Omitted for the table of a group.}
              ratio: {type: number, minimum: 0, maximum: 1, description: Of use to limit.}
              state:
                type: string
                enum: [ok, nearly_full, full]
                description: A table is nearly full from a ratio of 0.8. A full one refuses new work.
        largest_namespaces:
          type: array
          description: Those of the ten largest whose locks the caller may all read, the largest first.
          items:
            type: object
            required: [namespace, group, bytes, locks, leases]
            properties:
              namespace: {type: string}
              group: {type: integer, format: int64, minimum: 1}
              bytes: {type: integer, format: int64, minimum: 0, description: An estimate of what counts against `--max-group-bytes`.}
              locks: {type: integer, format: int64, minimum: 0}
              leases: {type: integer, format: int64, minimum: 0}
        oldest_holds:
          type: array
          description: The oldest hold of each of up to ten namespaces, if the caller may read its lock. The oldest comes first.
          items:
            type: object
            required: [namespace, lock, held_ms]
            properties:
              namespace: {type: string}
              lock: {type: string}
              held_ms: {type: integer, format: int64, minimum: 0}
        format: {type: integer, format: int64, minimum: 1, description: "What all nodes understand, whatever their versions. It grows when the last node has been upgraded to a version that speaks a newer one, and never goes back."}
        nodes:
          type: array
          items:
            type: object
            required: [name, listen, peer_listen, up, role, state, version]
            properties:
              name: {type: string}
              listen: {type: string}
              peer_listen: {type: string}
              up: {type: boolean}
              disk_stalled:
                type: boolean
                description: The node is up, but has waited for its disk for 10 s or longer. Omitted if false.
              data_lost:
                type: boolean
                description: The node runs, but files of its data directory were deleted or replaced. Omitted if false.
              link_broken:
                type: boolean
                description: The node is up, but reaches fewer nodes than another one does. Omitted if false.
              clock_offset_ms:
                type: integer
                format: int64
                description: >-
                  How far the node's time of day is ahead of that of a majority whose clocks agree within 30 s, or
                  behind if negative. Omitted if that is less than a minute, or unknown.
              zone:
                type: string
                description: The node's `--zone`. Nodes of one zone can fail together. Omitted if it has reported none.
              silent_since:
                type: string
                format: date-time
                description: >-
                  The node has not responded to the leader of the system group since this time or earlier: a new leader
                  counts from its election. Omitted if the node responds, but also if that leader has not noticed the
                  silence yet or could not be queried.
              next_step:
                type: string
                description: >-
                  What the cluster will do about the silent node, as text for people. Present together with
                  `silent_since`.
              role: {type: string, enum: [voter, learner], description: In the system's group.}
              state:
                type: string
                enum: [joining, active, draining, leaving]
                description: "What it is meant to do, whether it is up or not. One that is draining gives its replicas away, or has done so; one that is leaving is removed after that."
              version: {type: string, description: "Of its program, when it was last started. Empty while the cluster has yet to hear of it."}
        groups:
          type: array
          items:
            type: object
            required: [id, leader, replicas, learners, term, applied, namespaces, weight]
            properties:
              id: {type: integer, format: int64, minimum: 0, description: 0 is the system's own group.}
              leader: {type: string, description: Empty while none is known.}
              replicas: {type: array, items: {type: string}, description: Those that vote.}
              learners: {type: array, items: {type: string}, description: Those that do not vote yet.}
              behind:
                type: array
                items: {type: string}
                description: >-
                  The voters that need more than 5 s, and more than ten election timeouts, to store an entry or to
                  respond to the leader. Omitted if empty, or if the leader's version does not report them.
              progress_unknown:
                type: boolean
                description: The leader has not responded in time, so no voter counts as a spare. Omitted if false.
              term: {type: integer, format: int64, minimum: 0}
              applied: {type: integer, format: int64, minimum: 0}
              namespaces: {type: integer, format: int64, minimum: 0, description: How many have locks or leases.}
              weight: {type: integer, format: int64, minimum: 0, description: "Its share of the ring, compared with the others'; 0 of the system's group."}
        create_until:
          $ref: "#/components/schemas/Time"
          description: >-
            The end of the responding node's permission to create a cluster. If the nodes lose their data before that
            time, they create a second cluster. Missing unless the setting `create-until` permits that now.
        epoch: {type: integer, format: int64, minimum: 0, description: The version of the ring.}
        moves: {type: array, items: {$ref: "#/components/schemas/Move"}, description: "Moves of namespaces under way, as this node knows."}
        insecure: {type: boolean, description: "Whether the responding node accepts other machines without encryption or without access control, or `anyone` may acquire every lock of a secured cluster. Missing if not."}
    Activity:
      type: object
      required: [current, history, nodes]
      properties:
        current: {$ref: "#/components/schemas/ActivitySample"}
        history:
          type: array
          description: A sample about every 5 s, the oldest first. The responding node keeps them in memory only.
          items: {$ref: "#/components/schemas/ActivitySample"}
        nodes:
          type: array
          description: The nodes that have reported.
          items:
            type: object
            required: [name, disk_bytes, disk_free_bytes]
            properties:
              name: {type: string}
              disk_bytes: {type: integer, format: int64, minimum: 0, description: 0 if unknown.}
              disk_free_bytes: {type: integer, format: int64, minimum: 0}
              last_backup_at: {$ref: "#/components/schemas/Time"}
    ActivitySample:
      type: object
      required: [at, held_locks, leases, waiters]
      properties:
        at: {$ref: "#/components/schemas/Time"}
        held_locks: {type: integer, format: int64, minimum: 0}
        leases: {type: integer, format: int64, minimum: 0}
        waiters: {type: integer, format: int64, minimum: 0}
        missing_groups:
          type: array
          description: Groups whose leader has not reported. The totals lack them.
          items: {type: integer, format: int64, minimum: 1}
        grants_per_second: {type: number, minimum: 0, description: Between the last two samples. Absent in the first.}
        latency_p99_ms:
          type: number
          minimum: 0
          description: Of the acquires, releases, batches and keepalives that did not wait. Absent if there were none.
    Progress:
      type: object
      required: [done, total, unit]
      properties:
        done: {type: integer, format: int64, minimum: 0}
        total: {type: integer, format: int64, minimum: 0, description: It may grow. 0 while it is not known.}
        unit: {type: string, enum: [namespaces, replicas]}
    Move:
      type: object
      required: [move, from, to, state, ranges, progress]
      properties:
        move: {type: integer, format: int64, minimum: 1, description: Its number.}
        from: {type: integer, format: int64, minimum: 1, description: A group.}
        to: {type: integer, format: int64, minimum: 1}
        state:
          type: string
          enum: [importing, activating, cancelling]
          description: From `activating` on the namespaces are at home in the new group.
        ranges: {type: integer, format: int64, minimum: 0, description: Of hashes of namespaces.}
        progress: {$ref: "#/components/schemas/Progress"}
        change: {type: string, description: The change that it is part of.}
    Moves:
      type: object
      required: [moves]
      properties:
        moves: {type: array, items: {$ref: "#/components/schemas/Move"}}
    AddGroupsRequest:
      type: object
      required: [add]
      properties:
        add: {type: integer, format: int64, minimum: 1, maximum: 1024, description: How many.}
    WeightRequest:
      type: object
      required: [weight]
      properties:
        weight: {type: integer, format: int64, minimum: 1, maximum: 100}
    ReplicasRequest:
      type: object
      required: [replicas]
      properties:
        replicas: {type: integer, format: int64, minimum: 1, maximum: 9}
    ResetGroupRequest:
      type: object
      required: [lost, accept_data_loss]
      properties:
        lost:
          type: array
          minItems: 1
          maxItems: 100
          items: {$ref: "#/components/schemas/NodeName"}
          description: The nodes that never run again.
        accept_data_loss: {type: boolean, description: Must be true. All locks and leases of the group are lost.}
        closed_for:
          type: string
          description: |
            A duration from `"1s"` to `"24h"` for which the namespaces are not served. By default, the cluster's
            `ttl_bound_ms`: by then, the holders of the lost leases have stopped.
    LeaderRequest:
      type: object
      required: [node]
      properties:
        node: {$ref: "#/components/schemas/NodeName"}
    Leader:
      type: object
      required: [group, leader]
      properties:
        group: {type: integer, format: int64, minimum: 0}
        leader: {$ref: "#/components/schemas/NodeName"}
    ChangeID:
      type: object
      required: [change]
      properties:
        change: {type: string, description: Its id.}
    Change:
      type: object
      required: [change, kind, state, progress, detail]
      properties:
        change: {type: string, description: Its id.}
        kind:
          type: string
          enum:
            [add_groups, remove_group, remove_node, drain_node, undrain_node, add_node, repair, set_replicas, set_weight, reset_group]
        node: {$ref: "#/components/schemas/NodeName", description: "For changes of a node."}
        group: {type: integer, format: int64, minimum: 1, description: "For `remove_group` and `reset_group`."}
        add: {type: integer, format: int64, minimum: 1, description: "For `add_groups`: how many."}
        replicas: {type: integer, format: int64, minimum: 1, description: "For `set_replicas`."}
        weight: {type: integer, format: int64, minimum: 1, description: "For `set_weight`."}
        force: {type: boolean, description: "For `remove_node`, and for a forced change of the groups."}
        state: {type: string, enum: [queued, running, done, failed, cancelled]}
        progress: {$ref: "#/components/schemas/Progress"}
        detail: {type: string, description: "For people: what it does or waits for, or what came of it."}
        started_at: {$ref: "#/components/schemas/Time", description: Absent while it is queued.}
        finished_at: {$ref: "#/components/schemas/Time", description: "Absent until it is done, failed or cancelled."}
    Changes:
      type: object
      required: [changes]
      properties:
        changes: {type: array, items: {$ref: "#/components/schemas/Change"}}
    Plan:
      type: object
      required: [epoch, namespaces, moves, replicas, leaders]
      properties:
        epoch: {type: integer, format: int64, minimum: 0, description: The version of the ring that the plan was made from.}
        namespaces:
          type: object
          required: [moved, total]
          properties:
            moved: {type: integer, format: int64, minimum: 0}
            total: {type: integer, format: int64, minimum: 0}
        moves:
          type: array
          items:
            type: object
            required: [from, to, namespaces]
            properties:
              from: {type: integer, format: int64, minimum: 1, description: A group.}
              to: {type: integer, format: int64, minimum: 1}
              namespaces: {type: integer, format: int64, minimum: 0}
        replicas:
          type: array
          items:
            type: object
            required: [group, node, action]
            properties:
              group: {type: integer, format: int64, minimum: 0}
              node: {$ref: "#/components/schemas/NodeName"}
              action: {type: string, enum: [add, remove]}
        leaders:
          type: array
          description: Leaderships that are handed over.
          items:
            type: object
            required: [group, from, to]
            properties:
              group: {type: integer, format: int64, minimum: 0}
              from: {type: string, description: A node.}
              to: {type: string}
        large_namespaces:
          type: array
          description: Those that make the change need `force`, the largest first. Absent if there are none.
          items:
            type: object
            required: [group, records]
            properties:
              namespace: {type: string, description: Absent unless the caller may read all its locks.}
              group: {type: integer, format: int64, minimum: 1}
              records: {type: integer, format: int64, minimum: 1, description: "Its locks, leases, last runs of closed locks, and a few keys."}
              bytes: {type: integer, format: int64, minimum: 1, description: Absent if it is not known.}
    Place:
      type: object
      required: [namespace, group, leader, epoch]
      properties:
        namespace: {$ref: "#/components/schemas/NamespaceName"}
        group: {type: integer, format: int64, minimum: 1}
        leader: {type: string, description: Empty while none is known.}
        epoch: {type: integer, format: int64, minimum: 0}
    InFlight:
      type: object
      required: [transactions, intents]
      properties:
        transactions:
          type: array
          items:
            type: object
            required: [transaction, lease_id, state, locks, waiting_for]
            properties:
              transaction: {$ref: "#/components/schemas/TransactionID"}
              lease_id: {$ref: "#/components/schemas/LeaseID"}
              state: {type: string, enum: [pending, committed], description: A committed one is granted; groups that do not know yet are being told.}
              round:
                type: string
                enum: [at_once, walk, pivot]
                description: "While pending: whether all locks are requested together, one namespace after the other, or first one that it waits for alone."
              locks:
                type: array
                description: In request order.
                items:
                  type: object
                  required: [namespace, lock]
                  properties:
                    namespace: {$ref: "#/components/schemas/NamespaceName"}
                    lock: {$ref: "#/components/schemas/LockName"}
              waiting_for: {type: array, items: {$ref: "#/components/schemas/NamespaceName"}, description: "Whose votes are missing; of a committed one, who has not acknowledged it."}
              age_ms: {$ref: "#/components/schemas/Age"}
        intents:
          type: array
          description: Locks that are reserved for a transaction, or waited for by one.
          items:
            type: object
            required: [transaction, lease_id, namespace, lock]
            properties:
              transaction: {$ref: "#/components/schemas/TransactionID"}
              lease_id: {$ref: "#/components/schemas/LeaseID"}
              namespace: {$ref: "#/components/schemas/NamespaceName"}
              lock: {$ref: "#/components/schemas/LockName"}
              age_ms: {$ref: "#/components/schemas/Age"}
    TransactionID: {type: string, pattern: "^[0-9a-f]{16}-[0-9]+$", description: "The hash of its home namespace, and a number there."}
    Age: {type: integer, format: int64, minimum: 0, description: How long the group's current leader has known of it. Absent if unknown.}
    Status:
      type: object
      required: [status]
      properties:
        status: {type: string, enum: [ok, ready]}

    Rule:
      type: string
      description: |
        `VERB`, `VERB:NAMESPACE` or `VERB:NAMESPACE/LOCK`, where either name may end with `*`. The verbs are `read`, `lock`, `force`,
        `operate`, `backup`, `metrics` and `admin`.
    CallerName: {type: string, minLength: 1, maxLength: 256}
    TokenID: {type: string, pattern: "^[0-9a-v]{8}$", description: The public part of a token.}
    AccessToken:
      x-ogen-name: AccessTokenInfo # its name for the security scheme is AccessToken
      type: object
      required: [id, name, rules, expires_at, made_by]
      properties:
        id: {$ref: "#/components/schemas/TokenID"}
        name: {$ref: "#/components/schemas/CallerName"}
        rules: {type: array, items: {$ref: "#/components/schemas/Rule"}}
        expires_at: {$ref: "#/components/schemas/Time", description: "2200-01-01 if it lasts until it is revoked."}
        made_by: {type: string}
        last_used_at:
          $ref: "#/components/schemas/Time"
          description: When a node last accepted the token, to the second; absent if no node remembers a use.
        declared: {type: boolean, description: "It comes from the responding node's access file, and `made_by` is empty."}
    NewToken:
      type: object
      required: [token, id, name, rules, expires_at, made_by]
      properties:
        id: {$ref: "#/components/schemas/TokenID"}
        name: {$ref: "#/components/schemas/CallerName"}
        rules: {type: array, items: {$ref: "#/components/schemas/Rule"}}
        expires_at: {$ref: "#/components/schemas/Time", description: "2200-01-01 if it lasts until it is revoked."}
        made_by: {type: string}
        token: {type: string, pattern: "^lockd_[0-9a-v]{8}_[0-9a-v]{39}$"}
    AccessGrant:
      type: object
      required: [name, rules]
      properties:
        name: {$ref: "#/components/schemas/CallerName"}
        rules: {type: array, items: {$ref: "#/components/schemas/Rule"}}
    AccessPolicy:
      type: object
      required: [secured, tokens, grants]
      properties:
        secured: {type: boolean, description: "If false, everybody may do everything."}
        tokens: {type: array, items: {$ref: "#/components/schemas/AccessToken"}}
        grants: {type: array, items: {$ref: "#/components/schemas/AccessGrant"}}
        invitations: {type: array, items: {$ref: "#/components/schemas/PendingInvitation"}}
        last_used_since:
          $ref: "#/components/schemas/Time"
          description: The latest start of a node. Nodes forget uses when they restart, so earlier ones may be missing.
        last_used_missing_nodes:
          type: array
          items: {type: string}
          description: Nodes that have not reported their uses of tokens.
        issuers: {type: array, items: {$ref: "#/components/schemas/AccessIssuer"}, description: Absent without issuers.}
        authorities: {type: string, description: "Certificates by which clients trust the nodes, as PEM; absent unless the nodes sign their own."}
        access_file: {$ref: "#/components/schemas/AccessFile"}
        access_file_differs_at:
          type: array
          items: {type: string}
          description: Nodes that follow another access file than the responding one. Having none differs from having any.
    AccessFile:
      type: object
      description: The responding node's access file, from which `issuers` and `grants` come. Absent without one.
      required: [path, stored_grants]
      properties:
        path: {type: string}
        error: {type: string, description: Why the node cannot use the file. It then follows the last valid version.}
        warnings: {type: array, items: {type: string}, description: "Risky or ineffective entries, for people."}
        missing_nodes: {type: array, items: {type: string}, description: Nodes that have not reported their file.}
        stored_issuers: {type: array, items: {$ref: "#/components/schemas/AccessIssuer"}, description: The file replaces them.}
        stored_grants: {type: array, items: {$ref: "#/components/schemas/AccessGrant"}, description: The file replaces them.}
    IssuerName:
      type: string
      pattern: "^[A-Za-z][A-Za-z0-9._-]{0,62}$"
      description: Not `spiffe`, `urn`, `http` or `https`, which begin the URIs of client certificates.
      examples: [github]
    IssuerRequest:
      type: object
      required: [url, audience]
      properties:
        url:
          type: string
          maxLength: 512
          description: Must equal the claim `iss`. It needs `https`, except on loopback.
          examples: ["https://token.actions.githubusercontent.com"]
        audience: {type: string, maxLength: 512, description: Must be in the claim `aud`., examples: [lockd]}
        name_claim: {type: string, maxLength: 512, default: sub, description: The claim that names the caller.}
        jwks: {$ref: "#/components/schemas/JWKS"}
        ca: {type: string, description: "PEM certificates that discovery trusts in place of the system's; not with `jwks`."}
        renew_by_secret:
          type: boolean
          description: >-
            Whether the leases of its callers can be renewed and released by their secrets, without a valid JWT. Without
            it, a stored issuer keeps its setting, and a new one gets `true`.
    JWKS:
      type: object
      additionalProperties: true
      description: A JSON Web Key Set with the issuer's public keys. Without it, nodes fetch them by OIDC discovery.
    AccessIssuer:
      type: object
      required: [name, url, audience, name_claim]
      properties:
        name: {$ref: "#/components/schemas/IssuerName"}
        url: {type: string}
        audience: {type: string}
        name_claim: {type: string}
        jwks: {$ref: "#/components/schemas/JWKS"}
        ca: {type: string}
        renew_by_secret: {type: boolean, description: Whether the leases of its callers need no valid JWT.}
        kubernetes: {type: boolean, description: "An access file has declared it as the nodes' own cluster, and `url` is empty."}
        key_fetch:
          type: string
          enum: [ok, failed, pending]
          description: The result of the responding node's last fetch of the keys. Absent with `jwks`.
        key_fetch_error: {type: string, description: Why that fetch has failed. An empty set is a failure.}
        key_count: {type: integer, format: int64, description: How many keys the responding node accepts. Absent if none.}
        keys_fetched_at: {$ref: "#/components/schemas/Time"}
        warnings: {type: array, items: {type: string}, description: "Risky settings, for people. Only after a PUT."}
    IssuerList:
      type: object
      required: [issuers]
      properties:
        issuers: {type: array, items: {$ref: "#/components/schemas/AccessIssuer"}}
    IssuerRemoval:
      type: object
      required: [name, nodes]
      properties:
        name: {$ref: "#/components/schemas/IssuerName"}
        nodes: {type: array, items: {$ref: "#/components/schemas/NodeName"}}
    InvitationRequest:
      type: object
      required: [node]
      properties:
        node: {type: string, description: "The name that the new node must have, or the beginning of it with `*`.", examples: [n2]}
        uses: {type: integer, format: int64, minimum: 1, maximum: 1000, default: 1}
        ttl: {$ref: "#/components/schemas/Duration"}
    Invitation:
      type: object
      required: [invitation, node, uses, expires_at, join]
      properties:
        id: {$ref: "#/components/schemas/InvitationID"}
        invitation: {type: string, examples: [lockdj_…]}
        node: {type: string}
        uses: {type: integer, format: int64}
        expires_at: {$ref: "#/components/schemas/Time"}
        join: {type: array, items: {type: string}, description: Peer addresses of nodes that accept it.}
    InvitationID: {type: string, pattern: "^inv-[0-9a-v]{8}$", description: Names an invitation. It is no secret.}
    PendingInvitation:
      type: object
      required: [id, node, uses, expires_at]
      properties:
        id: {$ref: "#/components/schemas/InvitationID"}
        node: {type: string}
        uses: {type: integer, format: int64, description: How many more nodes can join with it.}
        expires_at: {$ref: "#/components/schemas/Time"}
        made_by: {type: string, description: Absent if it is not known.}
        made_by_token: {$ref: "#/components/schemas/TokenID"}
    InvitationRevocation:
      type: object
      required: [id, nodes]
      properties:
        id: {$ref: "#/components/schemas/InvitationID"}
        nodes:
          type: array
          items: {$ref: "#/components/schemas/NodeName"}
          description: The nodes that have confirmed it. The others cannot admit a node with it either.
    AccessRevocation:
      type: object
      required: [id, nodes]
      properties:
        id: {$ref: "#/components/schemas/TokenID"}
        nodes: {type: array, items: {$ref: "#/components/schemas/NodeName"}}
    LeaseKeyRotation:
      type: object
      required: [nodes]
      properties:
        nodes: {type: array, items: {$ref: "#/components/schemas/NodeName"}}
    Proof:
      type: string
      description: How a caller proves its name, which is `token`, `jwt`, `certificate`, `admin_socket` or `none`.
    AccessCaller:
      type: object
      required: [name, proof, rules, secured]
      properties:
        name: {$ref: "#/components/schemas/CallerName"}
        proof: {$ref: "#/components/schemas/Proof"}
        token_id: {$ref: "#/components/schemas/TokenID"}
        issuer: {type: string, description: The name of the JWT's issuer.}
        expires_at: {$ref: "#/components/schemas/Time"}
        rules: {type: array, items: {$ref: "#/components/schemas/Rule"}}
        secured: {type: boolean, description: "If false, every admitted caller has the rule `admin`."}
        nodes:
          type: object
          description: |
            Lets a client keep its list of addresses current. It is absent if the responding node has been removed, or
            is cut off from the cluster.
          required: [cluster, version, addresses]
          properties:
            cluster: {type: string, description: The cluster's id.}
            version:
              type: integer
              format: int64
              description: Of two lists from one cluster, the one with the greater version is newer.
            addresses:
              type: array
              items: {type: string}
              description: The addresses that the members advertise to clients, as `host:port`.
    AccessCheck:
      type: object
      required: [allowed]
      properties:
        allowed: {type: boolean, description: Whether at least one of `callers` is allowed.}
        rule: {$ref: "#/components/schemas/Rule"}
        callers:
          type: array
          description: Each valid token with this name, and a JWT or a certificate if it has rules at this node.
          items:
            type: object
            required: [proof, allowed]
            properties:
              proof: {$ref: "#/components/schemas/Proof"}
              token_id: {$ref: "#/components/schemas/TokenID"}
              allowed: {type: boolean}
              rule: {$ref: "#/components/schemas/Rule"}
        warnings: {type: array, items: {type: string}, description: "Why rules do not apply, for people."}
    AccessGrantResult:
      type: object
      required: [name, rules]
      properties:
        name: {$ref: "#/components/schemas/CallerName"}
        rules: {type: array, items: {$ref: "#/components/schemas/Rule"}}
        proof: {$ref: "#/components/schemas/Proof"}
        warnings: {type: array, items: {type: string}, description: "Why callers with this name may have other rules, for people."}
    TokenRequest:
      type: object
      required: [name, rules]
      properties:
        name: {$ref: "#/components/schemas/CallerName"}
        rules: {type: array, minItems: 1, maxItems: 100, items: {$ref: "#/components/schemas/Rule"}}
        ttl:
          $ref: "#/components/schemas/Duration"
          description: By default, a token with the rule `admin` lasts 90 days, and any other until it is revoked.
    RotationRequest:
      type: object
      properties:
        grace: {$ref: "#/components/schemas/Duration", default: 1h}
    TokenRotationRequest:
      type: object
      properties:
        grace: {$ref: "#/components/schemas/Duration", default: 1h}
        ttl: {$ref: "#/components/schemas/Duration", description: "Of the new token, and of its successors."}
        token_sha256:
          type: string
          description: |
            The SHA-256 of the whole old token, in lowercase hexadecimal. If it is wrong, the request gets 400. It shows
            that a client's copy of the token is real, even if the token has expired.
    GrantRequest:
      type: object
      required: [rules]
      properties:
        rules: {type: array, maxItems: 100, items: {$ref: "#/components/schemas/Rule"}, description: An empty list takes all rules away.}

    Problem:
      type: object
      required: [type, title, status, detail, code]
      properties:
        type: {type: string, pattern: "^urn:lockd:error:[a-z_]+$"}
        title: {type: string}
        status: {type: integer, format: int64}
        detail: {type: string, description: "For people: what to do."}
        code:
          type: string
          description: For programs.
          enum:
            - cannot_lead
            - change_conflict
            - forbidden
            - idempotency_mismatch
            - internal
            - invalid_request
            - last_group
            - lease_not_found
            - lock_held
            - method_not_allowed
            - mode_conflict
            - not_batchable
            - not_cancellable
            - not_found
            - not_holder
            - outcome_unknown
            - quota_exceeded
            - stale_sequence
            - still_up
            - superseded
            - too_few_nodes
            - too_large
            - unauthenticated
            - unavailable
            - withdrawn
            - would_lose_locks
            - would_lose_quorum
            - wrong_cluster
        needs: {$ref: "#/components/schemas/Rule"}
        needs_certificate:
          type: boolean
          description: "For `unauthenticated`: only a client certificate would help, and no token."
        forced:
          type: boolean
          description: "For `lease_not_found`: an operator has ended the lease while the acquire waited. Do not queue again."
        superseded_by:
          type: object
          description: "For `superseded`: the acquire that has replaced this one."
          required: [lease_id, owner]
          properties:
            lease_id: {$ref: "#/components/schemas/LeaseID"}
            owner: {$ref: "#/components/schemas/Owner"}
            rank: {$ref: "#/components/schemas/Rank", description: "Absent if it has none."}
        field: {type: string, description: "For `invalid_request`: the member, parameter or header that is wrong."}
        retry_after_ms: {type: integer, format: int64, minimum: 1, description: When it is worth trying again.}
        quota:
          type: string
          enum: [group_bytes, caller_leases, caller_waits, caller_rate]
          description: |
            For `quota_exceeded`: the quota, if it is a setting of the nodes. After `caller_waits` and `caller_rate`, an
            earlier request with the same Idempotency-Key may still have succeeded: retry it.
        reserved: {$ref: "#/components/schemas/Reserved"}
        holders: {type: array, maxItems: 100, items: {$ref: "#/components/schemas/Holder"}, description: "For `lock_held`."}
        holders_count: {$ref: "#/components/schemas/HoldersCount"}
        holders_next: {$ref: "#/components/schemas/HoldersNext"}
        queue_length: {type: integer, format: int64, minimum: 0}
        closed_for_ms: {type: integer, format: int64, minimum: 0}
        cancelled:
          type: boolean
          description: "For `lock_held`: the wait ended early, because its lease released one of the locks."
        job: {$ref: "#/components/schemas/JobVerdict"}
        blocked_by:
          type: array
          description: "For `lock_held` from a multi-lock: the blocking locks; without `wait`, those in the namespace that refused first."
          items:
            type: object
            required: [namespace, lock, holders, holders_count, queue_length]
            properties:
              namespace: {$ref: "#/components/schemas/NamespaceName"}
              lock: {$ref: "#/components/schemas/LockName"}
              reserved: {$ref: "#/components/schemas/Reserved"}
              holders: {type: array, maxItems: 100, items: {$ref: "#/components/schemas/Holder"}}
              holders_count: {$ref: "#/components/schemas/HoldersCount"}
              holders_next: {$ref: "#/components/schemas/HoldersNext"}
              queue_length: {type: integer, format: int64, minimum: 0}
              closed_for_ms: {type: integer, format: int64, minimum: 0}
        groups:
          type: array
          description: "For `/readyz`: the groups that are not ready."
          items:
            type: object
            required: [group, reason]
            properties:
              group: {type: integer, format: int64, minimum: 0}
              reason: {type: string}
