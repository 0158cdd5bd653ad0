package clientcmd

import "testing"

func TestRunnerTokenNeverTravelsInPlainText(t *testing.T) {
	t.Setenv(githubTokenVariable, "secret")
	for address, isAccepted := range map[string]bool{
		"https://runner.example.com/token?api-version=2.0": true,
		"http://127.0.0.1:1/token":                         true,
		"http://runner.example.com/token":                  false,
		"ftp://127.0.0.1/token":                            false,
		"127.0.0.1:1/token":                                false,
	} {
		t.Setenv(githubURLVariable, address)
		if _, err := newJWTRequest("lockd"); (err == nil) != isAccepted { // it sends nothing
			t.Errorf("%s: %v", address, err)
		}
	}
}
