package accesscmd_test

import (
	"encoding/json"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/internal/access"
)

// wantLifetime runs a command that creates a token, and returns the token's id. 0 stands for no expiry.
func wantLifetime(t *testing.T, want time.Duration, args ...string) (id string) {
	t.Helper()
	before := time.Now().Truncate(time.Millisecond)
	stdout, stderr := mustRunAccess(t, append(args, "--output=json")...)
	var token api.NewAccessToken
	if err := json.Unmarshal([]byte(stdout), &token); err != nil {
		t.Fatal(err)
	}
	isRight := token.ExpiresAt.Equal(access.Never)
	if want != 0 {
		isRight = !token.ExpiresAt.Before(before.Add(want)) && !token.ExpiresAt.After(time.Now().Add(want))
	}
	if !isRight {
		t.Errorf("%v: the token expires at %v, want a lifetime of %v", args, token.ExpiresAt, want)
	}
	if args[0] == "rotate" && strings.Contains(stderr, "never expires") != (want == 0) {
		t.Errorf("%v says %q", args, stderr)
	}
	return token.ID
}

func TestSuccessorsInheritTheChosenTTL(t *testing.T) {
	startLocalSecuredNode(t)
	const day = 24 * time.Hour
	for line, want := range map[string]time.Duration{
		"lock:jobs": 0, "read admin": 90 * day,
		"read --ttl=8h": 8 * time.Hour, "read --ttl=90d": 90 * day, "admin --ttl=3650d": 3650 * day,
	} {
		id := wantLifetime(t, want, strings.Fields("token ci "+line)...)
		id = wantLifetime(t, want, "rotate", id)
		id = wantLifetime(t, want, "rotate", id)
		id = wantLifetime(t, 2*day, "rotate", id, "--ttl=2d")
		wantLifetime(t, 2*day, "rotate", id)
	}
}

func TestPeopleReadThatATokenNeverExpires(t *testing.T) {
	startLocalSecuredNode(t)
	dir := filepath.Join(t.TempDir(), "job")
	_, printed := mustRunAccess(t, "token", "ci", "read")
	_, saved := mustRunAccess(t, "token", "job", "read", "--save", dir)
	requireTexts(t, printed, "of ci, which never expires; it")
	requireTexts(t, saved, "of job, which never expires, is saved")
	if list, _ := mustRunAccess(t, "list"); !regexp.MustCompile(`(?m)^job +\w+ +never `).MatchString(list) {
		t.Errorf("the list is:\n%s", list)
	}
	requireTexts(t, runAsClient(t, dir, "access", "whoami"), "expires: never")
}

func TestRotationSaysHowLongTheOldTokenWorks(t *testing.T) {
	startLocalSecuredNode(t)
	dir, _ := saveClientDir(t)
	rotate := func(flags ...string) string {
		_, stderr := mustRunAccess(t, append([]string{"rotate", readSaved(t, dir, "token")}, flags...)...)
		return stderr
	}
	requireTexts(t, rotate("--save", dir, "--ttl=10m"), "the old token expires, in 1h.")
	if got := rotate("--save", dir); !regexp.MustCompile(`expires, in (10m|\dm(\d+s)?)\.`).MatchString(got) {
		t.Errorf("with less time left than the grace: %s", got)
	}
	requireTexts(t, rotate("--save", filepath.Join(t.TempDir(), "new")), "the old token expires, in ")
	rotate("--grace=0s") // the saved token has expired
	if got := rotate("--save", dir); !strings.Contains(got, "has expired") || strings.Contains(got, "expires, in") {
		t.Errorf("for an expired token: %s", got)
	}
}
