package access

import "testing"

func TestHideCredentials(t *testing.T) {
	const id = "990kv61npojr1fa70ejum20mhbfisfvq"
	for text, want := range map[string]string{
		"open lockd_abc_def0: no such file":     "open (secret): no such file",
		`"` + id + `.eJo0NsakZYCyDXHExO7k-w"`:   `"` + id + `.(secret)"`,
		"https://u:p@ss/w@host/lockd is down":   "https://u:(secret)@host/lockd is down",
		"http://host:80: held by al@example":    "http://host:80: held by al@example",
		"lease " + id + ". It holds jobs/a.txt": "lease " + id + ". It holds jobs/a.txt",
	} {
		if got := HideCredentials(text); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
