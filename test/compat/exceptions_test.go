//go:build upgrade

package compat

// exceptions lists all accepted differences. There are two good reasons for one: the release had a wrong result,
// or docs/stability.md says that it cannot be brought back.
var exceptions = []exception{
	{
		subject: "api", releases: []string{"4852690"},
		differences: []string{"lockd/lease: Format: value changed from 5 to *"},
		reason:      "The constant is the newest data format.",
	},
	{
		subject: "api", releases: []string{"v0.3.0"},
		differences: []string{"lockd/lease: Format: value changed from 6 to *"},
		reason:      "The constant is the newest data format.",
	},
	{
		subject: "api", releases: []string{"v0.4.0"},
		differences: []string{"lockd/lease: Format: value changed from 7 to *"},
		reason:      "The constant is the newest data format.",
	},
	{
		subject: "api", releases: []string{"v0.5.0"},
		differences: []string{"lockd/lease: Format: value changed from 8 to *"},
		reason:      "The constant is the newest data format.",
	},
	{
		subject: "api", releases: []string{"v0.6.0"},
		differences: []string{"lockd/lease: Format: value changed from 9 to *"},
		reason:      "The constant is the newest data format.",
	},
	{
		subject: "api", releases: []string{"v0.7.0"},
		differences: []string{"lockd/lease: Format: value changed from 10 to *"},
		reason:      "The constant is the newest data format.",
	},
	{
		subject: "api", releases: []string{"v0.8.0"},
		differences: []string{"lockd/lease: Format: value changed from 11 to *"},
		reason:      "The constant is the newest data format.",
	},
	{
		subject: "api", releases: []string{"v0.9.0"},
		differences: []string{"lockd/lease: Format: value changed from 12 to *"},
		reason:      "The constant is the newest data format.",
	},
	{
		subject: "api", releases: []string{"v0.10.0"},
		differences: []string{"lockd/lease: Format: value changed from 13 to *"},
		reason:      "The constant is the newest data format.",
	},
	{
		subject: "locks", releases: []string{"v0.1.0"},
		differences: []string{"all-leases .leases: array of 0 -> array of 1"},
		reason:      "Without a namespace, v0.1.0 listed the leases of the namespace default. Later releases list all.",
	},
	{
		subject: "locks", releases: []string{"v0.1.0"},
		differences: []string{`new-owner .owner: "one" -> "two"`, `new-metadata .owner: "one" -> "two"`},
		reason:      "Wrong result: v0.1.0 accepted a holder's new owner, and dropped it.",
	},
	{
		subject: "locks", releases: []string{"v0.1.0", "v0.2.0", "4852690"},
		differences: []string{
			`published .holders.0.owner: "one" -> "two"`,
			`timeout .holders.0.owner: "one" -> "two"`,
		},
		reason: "Wrong result: these releases dropped or refused a holder's new owner. It is stored now.",
	},
	{
		subject: "flags", releases: []string{"v0.1.0", "v0.2.0", "4852690", "v0.3.0", "v0.4.0", "v0.5.0"},
		differences: []string{"lockd * --snapshot-after default: 64MiB -> 4MiB"},
		reason:      "The flag works as before. Its old default made a restart replay up to 256 MiB for a few locks.",
	},
	{
		subject: "flags", releases: []string{"v0.2.0", "4852690"},
		differences: []string{"lockd restore --grace default: 1h0m0s -> removed"},
		reason:      "Wrong result: the default ended the secrets of restored leases, which v0.1.0 kept working.",
	},
	{
		subject:  "flags",
		releases: []string{"v0.1.0", "v0.2.0", "4852690", "v0.3.0", "v0.4.0", "v0.5.0", "v0.6.0", "v0.7.0"},
		differences: []string{
			"lockd restore --groups default: 4 -> removed",
			"lockd restore --replicas default: 3 -> removed",
		},
		reason: "Wrong result: a restore without these flags changed the numbers of the cluster. It now keeps them.",
	},
	{
		subject: "access", releases: []string{"v0.2.0"},
		differences: []string{`bad-rule .field: "rules[0]" -> "rules"`},
		reason:      "The releases contradict each other, and the later one counts.",
	},
	{
		subject: "openapi", releases: []string{"v0.1.0", "v0.2.0"},
		differences: []string{
			"GET /v1/cluster* 200 .moves[].state value freezing: present -> removed",
			"GET /v1/cluster* 200 .moves[].state value committed: present -> removed",
			"GET /v1/cluster* 200 .moves[].state value purging: present -> removed",
		},
		reason: "Since 4852690, a move reports fewer states.",
	},
	{
		subject: "openapi", releases: []string{"v0.1.0"},
		differences: []string{"problem .code value not_implemented: present -> removed"},
		reason:      "No request fails with this error any more.",
	},
	{
		subject: "openapi", releases: []string{"v0.2.0", "4852690", "v0.3.0", "v0.4.0", "v0.5.0", "v0.6.0", "v0.7.0"},
		differences: []string{"POST /v1/cluster/groups/{group}/reset request .accept_data_loss value true: present -> removed"},
		reason:      "The field is a plain boolean, which generators can compile. Nodes still accept only true.",
	},
}
