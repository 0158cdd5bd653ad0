//go:build upgrade

package compat

// exceptions lists all accepted differences. There are two good reasons for one: the release's manual did not teach
// what has changed, or users gain from the change and the changelog has its upgrade step.
var exceptions = []exception{
	{
		subjects:    []string{"consul"},
		differences: []string{"blocking .0.?Index: * -> *", "held .0.?Index: * -> *"},
		reason:      "Indexes follow the fencing tokens, which start from the clock so that no new cluster repeats one.",
	},
	{
		subjects:    []string{"flags"},
		differences: []string{"lockd restore --fence-leases: a switch -> removed"},
		reason:      "The flag only named the default, and the release's manual does not show it.",
	},
}
