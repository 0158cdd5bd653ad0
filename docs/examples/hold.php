<?php
// Works in steps under a lock that lockd hold renews. Add your own class Report, with hasMore() and writeNext($token).
// Each step gets the fencing token, and should send it with its writes.
//
// A step starts only if the lock is certain to last for five more seconds, so no step may take longer. If you raise
// that limit, keep the TTL at least three times as long. With a shorter TTL, there may never be enough time for a step.

function readHeld($output): array {
    $line = (string) fgets($output);
    if (!str_starts_with($line, 'held ')) throw new RuntimeException("no lock: $line");
    return explode(' ', $line);
}

$command = ['lockd', 'hold', '--ttl', '30s', '-w', '30m', 'jobs/report'];
$hold = proc_open($command, [['pipe', 'r'], ['pipe', 'w']], $pipes);
$pid = getmypid();
$status = 1;
try {
    readHeld($pipes[1]);
    while (Report::hasMore()) {
        $askedAt = hrtime(true);
        fwrite($pipes[0], "\n");
        [, $token, $ms] = readHeld($pipes[1]);
        if ($ms - (hrtime(true) - $askedAt) / 1e6 > 5000) Report::writeNext((int) $token);
        else usleep(200_000); // until the lock is renewed or lost
    }
    $status = 0;
} finally {
    if (getmypid() === $pid) @fwrite($pipes[0], "lockd:release $status\n"); // not in a forked worker
    proc_close($hold); // closes the pipes, and waits
}
