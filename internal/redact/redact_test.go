package redact

import (
	"strings"
	"testing"
)

func TestSecrets(t *testing.T) {
	const id, proof = "990kv61npojr1fa70ejum20mhbfisfvq", "eJo0NsakZYCyDXHExO7k-w"
	for text, want := range map[string]string{
		"open lockd_abc_def0: no such file":             "open (secret): no such file",
		"open lockd_" + strings.Repeat("aZ9x", 8) + ":": "open (secret):",
		"cut lockd_" + strings.Repeat("aZ9x", 4):        "cut (secret)",
		"lockd_withdrawals":                             "lockd_withdrawals",
		"join lockdj_abc_def0":                          "join (secret)",
		"eyJhbGciOiJub25lIn0.eyJzdWIiOiJhIn0.c2ln bad":  "(secret) bad",
		`"` + id + "." + proof + `"`:                    `"` + id + `.(secret)"`,
		id + "." + proof + "12":                         id + ".(secret)", // with the number of its key
		id + "." + proof[:18]:                           id + ".(secret)",
		"lease%20" + id + "." + proof:                   "lease%20" + id + ".(secret)",
		"my_" + id + "." + proof:                        "my_" + id + ".(secret)",
		"https://u:p@ss/w@host/lockd is down":           "https://u:(secret)@host/lockd is down",
		"http://host:80: held by al@example":            "http://host:80: held by al@example",
		"lease " + id + ". It holds jobs/a.txt":         "lease " + id + ". It holds jobs/a.txt",
	} {
		if got := Secrets(text); got != want {
			t.Errorf("%q, want %q", got, want)
		}
		if got := Secrets(want); got != want {
			t.Errorf("a second pass changes %q to %q", want, got)
		}
	}
}
