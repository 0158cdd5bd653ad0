<?php
// Holds a lock through lockd hold. Add your own class Report, with hasMore() and writeNext($token).
// A step may need five seconds at most. Choose a TTL of at least three times your longest step, or no step may fit.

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
