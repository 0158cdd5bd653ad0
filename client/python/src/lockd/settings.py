"""The timeouts and bounds of the client."""

# Times are in seconds.
_CONNECT_TIMEOUT = 2
_CALL_TIMEOUT = 3  # how much longer than its wait a request may take
_MAX_FOREIGN_STREAK = 5  # behind a load balancer, the next connection to an address may reach the right cluster
_MAX_REQUEST_WAIT = 50  # many proxies end a request after a minute
_MIN_REQUEST_WAIT = 5  # the floor of that limit for a short TTL: see _WaitPlan
_REQUEST_WAIT_BEYOND_TTL = 3
_MAX_OVERLAP = 2  # how long before the end of a request its successor is sent at the latest
_MAX_LONG_OVERLAP = 16  # the same in a long wait: it outlasts TCP's retransmissions after an interruption of 10 seconds
_MIN_POLL_INTERVAL = 2  # between the requests of a long wait, while the nodes are healthy
_END_TOLERANCE = 0.25  # how much later than its wait a call may end, so that it gets the answer to its last request
_HEDGE_DELAY = 1  # how long a node may be silent before another one gets the request too: about one election
_PROMPT_RESPONSE = 0.25  # the longest response time at which the hedge and the timeout do not grow: see _Pace
_MAX_STRETCH = 3  # they grow at most by this factor
_MAX_PACED_TIMEOUT = 6  # and to this, so that a release and its hedge end within _RELEASE_TIMEOUT
_PACE_MEMORY = 15  # how long a slow response counts
_PACE_RECOVERY = 3  # unless all have been prompt for this long
_NO_ANSWER_TIMEOUT = 10  # how much longer than its wait an acquisition may take if no node answers
_RELEASE_TIMEOUT = 10
_MAX_JOB_OUTAGE = 300  # how late an outage can make a scheduled job, unless its caller chooses
_MIN_DUE_HOLD = 2 * 3600  # for a more frequent job, the same local time in another zone is usually a later start
_MAX_OVERDUE_AFTER = 36500 * 24 * 3600  # a node cannot parse an endless time
_WITHDRAW_TIMEOUT = 4  # enough to get past one node that hangs
_KEY_LIFETIME = 120  # for how long a cluster remembers the key of an acquire
_MAX_SHORTEN_DELAY = 10  # a holder that dies while its lease has the hold as its TTL looks alive for the whole hold
_MAX_JOB_START_DELAY = 5  # how long a job waits for its lease to get the real TTL
_CLEANUP_TIMEOUT = 60  # only guards against a loop that no longer runs
_MAX_UNCONFIRMED = 90  # well below the two minutes for which a cluster remembers that a key was superseded
# Only the refusal at the end of a request confirms a superseding wait, so that must come before any proxy's timeout.
_SHORT_REQUEST_WAIT = 10
_COPY_WAIT = 0.1  # see _Wait; if the copy arrives first, it keeps the place until the original does
_WATCH_WAIT = 10  # a node that hangs can hide a change for this long
_MIN_PAUSE = 0.05  # between retries; see _pause_after
_HANDOVER_PAUSE = 0.2  # between retries once the successor of a waiting request is due
_MAX_HELD_LEASES = 16  # that one request may name
_MAX_ENCLOSING_LOCKS = 256  # that a context remembers, and so can borrow from
# A loop that restarts itself from inside its block would borrow, and so keep the lock, for ever. Only waiting tells it
# from a block that waits for the call. So once the outermost block has ended, and two blocks of a chain have outlived
# their lenders, a call first gives its lender this long to end, and ten times as long for each further such block.
_FIRST_LENDING_PAUSE = 0.01
_MAX_LENDING_PAUSE = 60
_MAX_LISTED_HOLDERS = 10000  # in the result of state and watch
_MAX_TTL = 24 * 3600
_MAX_KEEPALIVE_LEASES = 1000
_EXIT_TIMEOUT = 4  # for the release at exit: enough to get past one node that hangs
_MAX_TOKEN_GAP = 30  # how long after the expiry of a JWT the client waits for its successor
_MAX_CLOCK_LEAD = 5  # how far a node's clock may be ahead of the client's
_DNS_MAX_AGE = 30  # after which a name is resolved again, even if its nodes work
_DNS_RETRY_INTERVAL = 1  # the same after a failure
_DNS_PATIENCE = 0.1  # how long a request waits for the resolver if it has an earlier result
_TICK = 1  # how often a thread looks at the clock, and how long an idle one stays
_MAX_WAKEUPS_PER_TICK: int = 32  # of all threads that wait for a lock: see _wakeup_interval
_RECOVERY_PAUSE = 0.05  # after an error on a _Loop, such as a lack of memory
_RESERVE_BYTES = 2 << 20  # for reporting a loss: more than the arena in which Python allocates small objects
_MAX_TURN = 0.25  # a turn of a _Loop that takes longer was paused
_IDLE_TIMEOUT = 45  # of a connection: less than that of nodes and of common proxies
_OUTAGE_DELAY = 5  # how long a call fails before the client warns: longer than an election
_OUTAGE_INTERVAL = 30  # the least time between two such warnings
_FAILED_HINT_PAUSE = 60  # how long hints to a node are ignored after it has failed
_BRIEF_TERM = 0.1  # see _Terms
_BRIEF_TERM_PAUSE = 1

# The bounds of one client: see _Engine.
_MAX_WAITS_PER_LOCK = 32
_MAX_SPARES = 8  # waits with a second request
_MANY_WAITS = _MAX_WAITS_PER_LOCK + 8
_MAX_SHORT_REQUESTS = 32
_MAX_SHORT_REQUESTS_PER_LINE = 24  # which leaves room for others while the group of one namespace has no leader
_MAX_LONG_WITHDRAWALS = 4  # for each namespace: see _Withdrawal
_MAX_BRIEF_TERMS = 3
_MAX_HINTS = 1024  # namespaces whose leader is remembered
_MAX_GATEWAY_ERRORS: int = 3  # then a request tries a new connection
_MAX_IDLE = 64  # connections, of all clients
# The sockets of one loop, if it has to use select(), which takes only 512 on Windows. Waits leave room for requests that
# end soon, and those for releases. Renewals have a loop of their own.
_MAX_SELECTED = 512
_MAX_SELECTED_FOR_CALLS = 480
_MAX_SELECTED_FOR_WAITS = 448
_MAX_RESPONSE_BYTES = 16 << 20
