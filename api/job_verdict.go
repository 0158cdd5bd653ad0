package api

// JobHeader asks a node whether another run stands for a scheduled job that is refused. The value for an acquire is
// such as "hold=1h", with the job's minimum hold. The value for a read of the lock is JobVerdict.Recheck. An acquire
// that has AcquireOptions.Hold and does not wait needs no header.
const JobHeader = "Lockd-Job"

// JobVerdict is a node's response to JobHeader. Programs act on Recheck and Harmless.
type JobVerdict struct {
	Verdict Verdict `json:"verdict"`
	// Harmless is set if another run stands for the refused one. Otherwise the job may be done on no host.
	Harmless bool `json:"harmless"`
	// Detail is one sentence for people. It contains users' text.
	Detail string `json:"detail"`
	// LockName is the lock that has decided the verdict.
	LockName
	// Recheck is set if the verdict is not final. After RetryAfterMillis, read the lock with it as the value of
	// JobHeader. Never acquire again instead, because that could run the job twice.
	Recheck          string `json:"recheck,omitzero"`
	RetryAfterMillis int64  `json:"retry_after_ms,omitzero"`
}

// Verdict says what keeps a job from its lock. Later releases may add values.
type Verdict string

// The first three verdicts are harmless.
const (
	VerdictBusy    Verdict = "busy"    // the lock is taken, and nothing suggests a failure
	VerdictDone    Verdict = "done"    // a run has released the lock, with the status 0 or with none
	VerdictPending Verdict = "pending" // a run seems to have the lock, but has not yet shown that it is alive

	VerdictUnknown  Verdict = "unknown"  // the holder's lease or the end of the last run cannot be read
	VerdictQueued   Verdict = "queued"   // no run has all the locks, so every host is refused alike
	VerdictOutdated Verdict = "outdated" // the lock is still closed after a run of an earlier period
	VerdictFailed   Verdict = "failed"   // the run has failed, expired or was taken away
	VerdictSilent   Verdict = "silent"   // no holder has renewed its lease within its TTL
	VerdictNoRun    Verdict = "no_run"   // a holder that does not run the job, such as a freeze, keeps it out
)
