//go:build upgrade

package compat

// exceptions lists all accepted differences. There are two good reasons for one: the release's manual did not teach
// what has changed, or users gain from the change and the changelog has its upgrade step.
var exceptions = []exception{
	{
		subject:     "api",
		differences: []string{"lockd/api: Move*: removed"},
		reason:      "No node since v0.3.0 reports these three states.",
	},
}
