package access

import (
	"testing"

	"lockd/internal/redact"
	"lockd/internal/testing/testissuer"
)

func TestJWTsAreRecognizedAndHidden(t *testing.T) {
	jwt := testissuer.New(t).Sign(nil)
	const unsigned, indented = "eyJhbGciOiJub25lIn0.eyJzdWIiOiJhIn0.", "ewogICJhbGciOiAiUlMyNTYiCn0.ewogICJhIjogMQp9.c2ln"
	for _, text := range []string{jwt, jwt[:len(jwt)-5], jwt[:len(jwt)/2], unsigned, indented} {
		if got := redact.Secrets(`no lock "` + text + `" here`); got != `no lock "(secret)" here` || !IsJWT(text) {
			t.Errorf("%s: hidden as %s, IsJWT = %t", text, got, IsJWT(text))
		}
	}
	for _, text := range []string{"eyes.example.com", "keyJournalEntries.2026.log", "jobs/nightly"} {
		if got := redact.Secrets(text); got != text {
			t.Errorf("%s became %s", text, got)
		}
	}
}
