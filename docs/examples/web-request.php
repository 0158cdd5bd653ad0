<?php
// Locks an account for one web request, on Linux. Add your own function settle($name, $fencingToken).
//
// Nothing renews the lock or stops the work, so give settle timeouts that add up to less than ten seconds, and have it
// send the fencing token with each write. If settle calls exit or has a fatal error, the lock stays held until its TTL
// is over. While lockd is down, each web request blocks for about ten seconds.
//
// Set LOCKD_ADDR, LOCKD_CACERT and LOCKD_TOKEN_FILE, and write https:// before each address. With PHP-FPM, list these
// variables under env in the pool's configuration, because it passes on no others. If the cluster has no access
// control, let the function token, which reads the access token, return '', and remove ssl and Authorization.

function now(): float { return (float) (file_get_contents('/proc/uptime') ?: throw new Error('no clock')); }
function token(): string { return trim(file_get_contents(getenv('LOCKD_TOKEN_FILE'))); }

// Tries the nodes in turn. Returns the status or 0, the response, and when its request was sent.
function post(string $path, array $body, string $key): array {
    static $node = 0;
    $nodes = explode(',', getenv('LOCKD_ADDR'));
    for ($end = now() + 5, $tries = 0; ($sentAt = now()) < $end; $node++, usleep(50_000 * ++$tries)) {
        $token = token();
        $stream = @fopen($nodes[$node % count($nodes)] . $path, 'r', false, stream_context_create([
            'ssl' => ['cafile' => getenv('LOCKD_CACERT')],
            'http' => ['method' => 'POST', 'content' => json_encode($body), 'timeout' => 2, 'follow_location' => 0,
                'header' => ["Authorization: Bearer $token", "Idempotency-Key: $key", 'Content-Type: application/json'],
                'ignore_errors' => true],
        ]));
        if (!$stream) continue;
        $status = (int) substr(stream_get_meta_data($stream)['wrapper_data'][0] ?? '', 9, 3);
        $response = json_decode(stream_get_contents($stream), true);
        if ($status >= 500 || in_array($status, [0, 408, 429]) || $status == 200 && !$response) continue;
        if ($status != 401 || $token == token()) return [$status, $response, $sentAt];
    }
    return [0, ['detail' => error_get_last()['message'] ?? 'no node serves the request'], 0];
}

function settleAccount(string $name): int {
    $route = fn($verb) => "/v1/namespaces/accounts/locks/-/$verb?lock=" . rawurlencode($name);
    $request = ['ttl' => '30s', 'wait' => '1s', 'owner' => gethostname()];
    $key = bin2hex(random_bytes(16));
    [$status, $grant, $sentAt] = post($route('acquire'), $request, $key);
    if ($status != 200) {
        [$cancelled] = post($route('acquire') . '&cancel=true', $request, $key); // an attempt may have got the lock
        if ($cancelled != 204) error_log("lockd: cannot cancel: $cancelled");
        if (($grant['code'] ?? '') == 'lock_held') return 409;
        error_log("lockd: no lock: $status " . ($grant['detail'] ?? ''));
        return 503;
    }
    $deadline = $sentAt + 0.98 * (($grant['waited_ms'] ?? 0) + ($grant['expires_in_ms'] ?? 0)) / 1000 - 0.1;
    $exitStatus = 1;
    try {
        if ($deadline - now() < 10) return 503;
        settle($name, $grant['token']);
        if (now() <= $deadline) $exitStatus = 0; // otherwise the lock was lost
    } finally {
        [$released] = post($route('release') . "&exit_status=$exitStatus", $grant, bin2hex(random_bytes(16)));
        if ($released != 200) error_log("lockd: the release is not confirmed: $released");
    }
    $wasTakenAway = $released == 404 || $released == 409;
    return $exitStatus == 0 && !$wasTakenAway ? 200 : 503;
}

http_response_code(settleAccount($_POST['account']));
