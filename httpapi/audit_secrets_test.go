package httpapi

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

// A refused request leaves its secret valid, so it must not reach the log from any part of the request.
func TestAuditLogHidesMisplacedSecrets(t *testing.T) {
	const proof = "eJo0NsakZYCyDXHExO7k-w"
	token, _ := tokenFor(1, "ops", "admin")
	const path = "/v1/namespaces/jobs/locks/nightly/force-release"
	for secret, hidden := range map[string]string{fakeID.String() + "." + proof: proof, token: token[len(token)-16:]} {
		file := openAuditFile(t)
		n := start(t, &fakeService{}, file.use)
		requests := [][2]string{
			{path, `{"reason":"hung","token":"` + secret + `"}`},
			{path, `{"reason":"hung:\n` + secret + `","lock_delay":"x"}`},
			{path, `{"token":{"` + secret + `":["` + strings.Replace(secret, ".", `\u002e`, 1) + `"]}}`},
			{strings.Replace(path, "nightly", secret, 1), `{}`},
			{path, `{"reason":"see http://host:80","token":"al@example"}`}, // no password spans two strings
		}
		for _, r := range requests {
			n.ask("POST", r[0], r[1], "X-Request-Id", secret).wantStatus(http.StatusBadRequest)
		}
		if err := file.Close(); err != nil {
			t.Fatal(err)
		}
		lines := file.lines()
		log := fmt.Sprint(lines)
		isWhole := len(lines) == 2*len(requests) && strings.Contains(log, "host:80 token:al@")
		if !isWhole || strings.Contains(log, hidden) {
			t.Errorf("the audit log has %d lines: %s", len(lines), log)
		}
	}
}
