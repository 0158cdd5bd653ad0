// Package adapter lets a test drive each of lockd's clients in the same way.
//
// An adapter is a small program around a client object. It reads a Command from each line of its input, makes the
// calls that a user of that client would make, and writes an Event for everything that the client reports. It has no
// rules of its own: no retries, no deadlines and no cleanup. README.md specifies the protocol.
package adapter

// The environment variables that configure an adapter's client, besides those that the client reads itself.
const (
	OwnerVariable = "ADAPTER_OWNER"
	TTLVariable   = "ADAPTER_TTL_MS"
	// TokenVariable, if set, is an access token that the adapter passes to its client as an argument.
	TokenVariable = "ADAPTER_TOKEN"
)

// Op is the operation of a Command.
type Op string

// The operations.
const (
	OpAcquire Op = "acquire"
	OpJob     Op = "job"
	OpCheck   Op = "check"
	OpRelease Op = "release"
	OpCancel  Op = "cancel"
	OpState   Op = "state"
	OpLead    Op = "lead"
	OpWatch   Op = "watch"
	OpClose   Op = "close"
	OpTrouble Op = "trouble"
)

// Command is a line of an adapter's input. OpCheck, OpRelease and OpCancel refer to an acquire or a job, and are
// ignored once it is done. The other operations start a call with a new ID.
type Command struct {
	ID int `json:"id"`
	Op Op  `json:"op"`
	// Locks are names such as "jobs/nightly". OpState, OpLead and OpWatch have one.
	Locks []string `json:"locks,omitempty"`
	// Client selects the client object of a call. A library's adapter creates each at its first use, all alike.
	Client int `json:"client,omitempty"`
	// Encloses makes the adapter remember the block of an acquire, a job or a leader, also after its end. A leader then
	// reports its grant.
	Encloses bool `json:"encloses,omitempty"`
	// Inside is the ID of a granted call with Encloses. The new call runs in a task that this block has started, and
	// that can outlive it.
	Inside   int  `json:"inside,omitempty"`
	IsShared bool `json:"shared,omitempty"`
	// IsReentrant is the option of the Mutexes.
	IsReentrant bool `json:"reentrant,omitempty"`
	// Mutexes makes the Python adapter enter this many mutex objects for the Locks, one inside the other.
	Mutexes int `json:"mutexes,omitempty"`
	// Any makes an acquire take only one of the Locks.
	Any bool `json:"any,omitempty"`
	// WaitMillis limits the wait of an acquire. Nil means no limit, and 0 no wait.
	WaitMillis *int64 `json:"wait_ms,omitempty"`
	// Limit makes the locks of an acquire semaphores, and asks for slots. Pool asks for resources instead.
	Limit int      `json:"limit,omitempty"`
	Pool  []string `json:"pool,omitempty"`
	// Permits is how many slots or resources to take. 0 means one.
	Permits   int    `json:"permits,omitempty"`
	Supersede bool   `json:"supersede,omitempty"`
	Rank      uint64 `json:"rank,omitempty"`
	// Owner and TTLMillis replace those of the client for an acquire.
	Owner     string `json:"owner,omitempty"`
	TTLMillis int64  `json:"ttl_ms,omitempty"`
	// Metadata is shown with the lock of an acquire or a leader. OpWatch lasts until a holder has it.
	Metadata   map[string]string `json:"metadata,omitempty"`
	HoldMillis int64             `json:"hold_ms,omitempty"`
	// ExitStatus, if set, makes the client report it with the release of an acquire, even after a loss. Libraries also
	// report Reason. The function of a job reports both before it ends, if its client lets it.
	ExitStatus *int   `json:"exit_status,omitempty"`
	Reason     string `json:"reason,omitempty"`
	// IsBare holds the locks of an acquire outside a block or callback.
	IsBare bool `json:"bare,omitempty"`
	// IsBrief makes the function of OpLead return immediately. Otherwise it runs until the client is closed.
	IsBrief bool `json:"brief,omitempty"`
	// Reuse makes the Python adapter enter the Lock object of the last grant again. Other adapters ignore it.
	Reuse bool `json:"reuse,omitempty"`
	// IsRetryable and MaxOutageMillis are options of a job. Except in Go, an acquire has the second too.
	IsRetryable     bool  `json:"retryable,omitempty"`
	MaxOutageMillis int64 `json:"max_outage_ms,omitempty"`
	// OverdueAfterMillis is an option of a job. Only a test of bad arguments makes it negative.
	OverdueAfterMillis int64 `json:"overdue_after_ms,omitempty"`
	// Ending is what the function of a job does after OpRelease, or when its client tells it to stop.
	Ending Ending `json:"ending,omitempty"`
	// ErrorText is the text of the function's error or panic.
	ErrorText string `json:"error_text,omitempty"`
	// BusyMillis is for how long the work of a job or an acquire first blocks its thread or event loop.
	BusyMillis int64 `json:"busy_ms,omitempty"`
	// Trouble is what OpTrouble causes.
	Trouble Trouble `json:"trouble,omitempty"`
}

// Trouble is what other code in the client's process does.
type Trouble string

// The troubles. Each lasts until NoTrouble.
const (
	NoTrouble Trouble = "none"
	NoMemory  Trouble = "memory" // it keeps running out of memory, and survives that
	BusyPools Trouble = "pools"  // it occupies all pools and carrier threads
)

// Ending is how the function of a job ends.
type Ending string

// The endings.
const (
	Returns               Ending = "return"
	Raises                Ending = "error"
	Panics                Ending = "panic"     // JavaScript throws a string; Python and lockd run do as for Raises
	PassesOnStop          Ending = "stop"      // with the error by which its client has told it to stop
	PassesOnRefusal       Ending = "refusal"   // with the error of a try for the second of the Locks
	ReturnsGenerator      Ending = "generator" // whose body has not run
	ReturnsAsyncGenerator Ending = "async-generator"
)

// EventType says what an Event reports.
type EventType string

// The types of events.
const (
	EventReady   EventType = "ready"
	EventGranted EventType = "granted"
	EventChecked EventType = "checked"
	EventLost    EventType = "lost"
	EventDone    EventType = "done"
)

// Outcome is how a call has ended.
type Outcome string

// The outcomes.
const (
	OK         Outcome = "ok"      // for an acquire: the locks were held until their release
	Refused    Outcome = "refused" // others held a lock throughout the wait
	Lost       Outcome = "lost"
	Superseded Outcome = "superseded" // a newer request has taken its place in the queue
	Skipped    Outcome = "skipped"    // another run has the job's lock, or has succeeded
	Blocked    Outcome = "blocked"    // a failed run or a silent holder keeps the job from running
	Raised     Outcome = "raised"     // the job's own error or panic has reached the caller
	Failed     Outcome = "failed"     // any other error
)

// Event is a line of an adapter's output.
type Event struct {
	ID   int       `json:"id"`
	Type EventType `json:"event"`
	// Tokens has the fencing token of each lock with EventGranted, and of each holder with the EventDone of OpState
	// and OpWatch.
	Tokens    []uint64 `json:"tokens,omitempty"`
	Slots     []int    `json:"slots,omitempty"`     // with EventGranted
	Resources []string `json:"resources,omitempty"` // with EventGranted
	Held      bool     `json:"held,omitempty"`      // with EventChecked
	Outcome   Outcome  `json:"outcome,omitempty"`   // with EventDone
	Error     string   `json:"error,omitempty"`     // with EventDone: the client's message
}
