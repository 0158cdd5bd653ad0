package api

// LockHistory is the response to GET /v1/namespaces/{ns}/locks/{lock}/history.
type LockHistory struct {
	// Holds are the last ones that have ended, the newest first. A release within a hold's first second is among them
	// only if it had an exit status, a reason, a lock-delay or MetadataOverdueAfter.
	Holds []Hold `json:"holds"`
	// LastSuccessAt is the end of the last hold with exit status 0, even if that is no longer among Holds.
	LastSuccessAt Time `json:"last_success_at,omitzero"`
}

// The values of Hold.End.
const (
	HoldReleased = "released"
	HoldExpired  = "expired"
	HoldForced   = "forced"
)

// Hold is the time from one grant of a lock to its end.
type Hold struct {
	Token uint64 `json:"token"`
	Owner string `json:"owner"`
	// The times can be from the clocks of different nodes, so EndedAt may be the earlier one.
	AcquiredAt Time   `json:"acquired_at"`
	EndedAt    Time   `json:"ended_at"`
	End        string `json:"end"`
	// ExitStatus is nil unless the holder has reported one with its release.
	ExitStatus *int `json:"exit_status,omitzero"`
	// Reason is that of the holder's report, or of a forced release.
	Reason string `json:"reason,omitzero"`
	// ForcedBy is shown only to callers that may force the lock.
	ForcedBy string `json:"forced_by,omitzero"`
	// NoRun marks a hold that kept a job out without doing its work, such as a freeze. It had no exit status, and how
	// it ended says nothing about the job.
	NoRun bool `json:"no_run,omitzero"`
}
