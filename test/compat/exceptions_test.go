//go:build upgrade

package compat

// exceptions lists all accepted differences. There are two good reasons for one: the release had a wrong result, or
// its manual did not teach what has changed.
var exceptions = []exception{
	{
		subject: "api", releases: []string{"v0.11.0"},
		differences: []string{"lockd/api: Move*: removed"},
		reason:      "No node since v0.3.0 reports these three states.",
	},
}
