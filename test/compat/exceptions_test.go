//go:build upgrade

package compat

// exceptions lists all accepted differences. There are two good reasons for one: the release's manual did not teach
// what has changed, or users gain from the change and the changelog has its upgrade step.
var exceptions = []exception{
	{
		subjects: []string{"api"}, differences: []string{"lockd/api: Move*: removed"},
		reason: "No node reports these three states.",
	},
	{
		subjects:    []string{"api"},
		differences: []string{"lockd/client: ErrNested: removed", "lockd/client: Options.Reentrant: removed"},
		reason:      lendingIsUnsafe,
	},
	{
		subjects:    []string{"java"},
		differences: []string{"lockd.Options: public lockd.Options inside(lockd.HeldLock): present -> removed"},
		reason:      lendingIsUnsafe,
	},
	{
		subjects: []string{"flags"}, differences: []string{"lockd acquire --ttl default: 30s -> removed"},
		reason: "Nothing renews this lease, so the default let a second holder in during a long step.",
	},
	{
		subjects: []string{"access", "commands", "consul", "jobs", "locks", "nodes", "zones"},
		differences: []string{
			"metric lockd_expirations_total* -> removed",
			"metric lockd_intent_oldest_seconds* -> removed",
			"metric lockd_transaction_inquiries_total* -> removed",
			"metric lockd_transaction_phase_seconds* -> removed",
		},
		reason: manualTeachesSuccessors,
	},
	{
		subjects:    []string{"access", "cluster", "commands", "locks", "nodes"},
		differences: auditFields("remote"), reason: manualTeachesSuccessors,
	},
	{
		subjects:    []string{"cluster", "nodes"},
		differences: auditFields("change", "force", "target_node"), reason: manualTeachesSuccessors,
	},
	{
		subjects: []string{"access"}, differences: []string{`audit .create_token/done.request.ttl: "2160h0m0s" -> removed`},
		reason: "Without --ttl, the command asks for no expiry, which used to stop all jobs after 90 days.",
	},
	{subjects: []string{"cluster"}, differences: auditFields("add", "group"), reason: manualTeachesSuccessors},
	{
		subjects:    []string{"locks"},
		differences: auditFields("lock", "namespace", "reason", "released"), reason: manualTeachesSuccessors,
	},
}

const (
	lendingIsUnsafe         = "Lending could let two requests into one lock."
	manualTeachesSuccessors = "These names were deprecated, and the manual teaches their successors."
)

// auditFields returns the differences of fields that have gone from the top level of the audit log's lines.
func auditFields(names ...string) (differences []string) {
	for _, name := range names {
		differences = append(differences, "audit .?."+name+": * -> removed")
	}
	return differences
}
