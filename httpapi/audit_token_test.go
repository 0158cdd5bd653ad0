package httpapi

import (
	"fmt"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"
)

func TestAuditLogNamesTokens(t *testing.T) {
	file := openAuditFile(t)
	adminText, admin := tokenFor(1, "ops", "admin")
	firstText, first := tokenFor(2, "ci", "read")
	secondText, second := tokenFor(3, "ci", "read")
	expiredText, expired := tokenFor(4, "old", "admin")
	revokedText, revoked := tokenFor(5, "gone", "admin")
	expired.ExpiresAt = time.Unix(1, 0)
	n := start(t, &fakeService{policy: policyOf(admin, first, second, expired)}, file.use)
	statuses := map[string]int{
		adminText: http.StatusOK, firstText: http.StatusForbidden, secondText: http.StatusForbidden,
		expiredText: http.StatusUnauthorized, revokedText: http.StatusUnauthorized,
		adminText[:len(adminText)-1]: http.StatusUnauthorized, "a-password-by-mistake": http.StatusUnauthorized,
	}
	for text, status := range statuses {
		n.ask("GET", "/v1/access", "", bearer(text)...).wantStatus(status)
	}
	if err := file.Close(); err != nil {
		t.Fatal(err)
	}
	got := make(map[string]bool)
	for _, line := range file.lines() {
		got[fmt.Sprintf("%v %v %v", line["caller"], line["token_id"], line["outcome"])] = true
		for text := range statuses {
			if strings.Contains(fmt.Sprint(line), text[len(text)-16:]) {
				t.Errorf("a secret is in %v", line)
			}
		}
	}
	want := map[string]bool{
		"ops " + string(admin.ID) + " <nil>":                true,
		"ops " + string(admin.ID) + " done":                 true,
		"ci " + string(first.ID) + " forbidden":             true,
		"ci " + string(second.ID) + " forbidden":            true,
		"anyone " + string(expired.ID) + " unauthenticated": true,
		"anyone " + string(revoked.ID) + " unauthenticated": true,
		"anyone " + string(admin.ID) + " unauthenticated":   true,
		"anyone <nil> unauthenticated":                      true,
	}
	if !maps.Equal(got, want) {
		t.Errorf("the audit log has %v, want %v", got, want)
	}
}

func TestRefusalsAreLoggedWithoutAnAuditFile(t *testing.T) {
	_, admin := tokenFor(1, "ops", "admin")
	revokedText, revoked := tokenFor(2, "gone", "admin")
	var log strings.Builder
	n := prepare(t, &fakeService{policy: policyOf(admin)}, func(c *Config) {
		c.Logger, c.AuditLog = zerolog.New(&log), nil
	})
	for range 3 * loggedRefusals {
		n.call("POST", acquirePath, "", bearer(revokedText)...).wantStatus(http.StatusUnauthorized)
	}
	lines := strings.Count(log.String(), `"token_id":"`+string(revoked.ID)+`"`)
	if lines != loggedRefusals || strings.Contains(log.String(), revokedText[len(revokedText)-16:]) {
		t.Errorf("the log is:\n%s", &log)
	}
}
