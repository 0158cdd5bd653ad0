package checkpoints

// A Rule is one rule of the protocol that a Config can leave out.
type Rule uint8

// The rules. Each comment describes the protocol with the rule.
const (
	// AllRules means that no rule is missing.
	AllRules Rule = iota
	// RefusesFromProposal: a leader answers no keepalive from the moment in which it
	// proposes a checkpoint. Without it, the leader answers until the entry is applied (R25).
	RefusesFromProposal
	// RefusesWhileUnknown: it answers none either while the outcome of that proposal is
	// unknown.
	RefusesWhileUnknown
	// RenewsInTheLog: a keepalive of a lease with a checkpoint is answered only after a
	// renewal in the log (R25).
	RenewsInTheLog
	// AnswersWhenApplied: the leader answers when the renewal is applied, and not when it is
	// proposed.
	AnswersWhenApplied
	// RenewalClears: a renewal removes the checkpoint from the record of the lease.
	RenewalClears
	// SuccessorRefuses: these rules are also kept by a new leader that finds a checkpoint.
	SuccessorRefuses
	// MeasuresAtProposal: the remaining time is measured when the checkpoint is proposed, and
	// not when the leader noticed that the client was silent (R25).
	MeasuresAtProposal
	// OneEntryAtATime: no checkpoint is proposed while a renewal is not yet applied (R25).
	OneEntryAtATime

	ruleCount // the number of rules, with AllRules
)

var ruleNames = [ruleCount]string{
	"AllRules", "RefusesFromProposal", "RefusesWhileUnknown", "RenewsInTheLog", "AnswersWhenApplied",
	"RenewalClears", "SuccessorRefuses", "MeasuresAtProposal", "OneEntryAtATime",
}

// String returns the name of the rule.
func (r Rule) String() string { return ruleNames[r] }
