package docs

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
)

// jobNames matches the locks of the manual's scheduled jobs.
const jobNames = `(jobs/nightly|reports/daily|cron/billing)\b`

var (
	// jobAcquire matches the rest of a line that acquires a job's lock with a command or a library. After
	// "lockd run:" comes a message, not a command.
	jobAcquire = regexp.MustCompile(`(lockd\W+(run|hold|acquire)[^:\w\x60\n]|with-lock |` +
		`\.(lock|mutex|request|acquire|lead)\(|\.(Try)?Lock(With)?\()[^\x60\n]*` + jobNames + `[^\x60\n]*`)
	holdOption = regexp.MustCompile(`--(hold|min-hold|every)\b|\bhold=|\bholdMs:|\bHold:`)
	jobURL     = regexp.MustCompile(`(?i)locks/nightly\b|"lock": ?"nightly"`)
	// commentedAcquire matches a request in the comment of a configuration file.
	commentedAcquire = regexp.MustCompile(`(?m)^#.*locks/nightly/acquire`)
)

// acquiresWithoutHold returns the examples in a text that acquire a scheduled job's lock without a hold.
func acquiresWithoutHold(text string) (examples []string) {
	for _, call := range jobAcquire.FindAllString(strings.ReplaceAll(text, "\\\n", " "), -1) {
		if !holdOption.MatchString(call) {
			examples = append(examples, call)
		}
	}
	for _, block := range manual.Parse("", text) {
		script := block.Text()
		if jobURL.MatchString(script) && strings.Contains(script, "acquire") && !strings.Contains(script, `"hold":`) {
			examples = append(examples, script)
		}
	}
	return append(examples, commentedAcquire.FindAllString(text, -1)...)
}

func TestAcquiresWithoutHold(t *testing.T) {
	for text, want := range map[string]int{
		"lockd run -w 10s \\\n jobs/nightly -- true":               1,
		"`with-lock jobs/nightly ./report` has no `--hold`":        1,
		`["lockd", "hold", "jobs/nightly"]`:                        1,
		"# curl $API/jobs/locks/nightly/acquire":                   1,
		`client.lock("reports/daily")`:                             1,
		`c.Lock(ctx, client.Exclusive("cron/billing"))`:            1,
		"```sh\nL=$API/jobs/locks/nightly\ncurl $L/acquire\n```\n": 1,
		"<code>lockd run jobs/nightly -- report</code>":            1,
		"```sh\n{\"hold\":\"2h\"} locks/nightly/acquire\n```\n":    0,
		"lockd run --hold 1h jobs/nightly -- true":                 0,
		"lockd run --every 1d jobs/nightly -- true":                0,
		"`lockd run` and `lockd history jobs/nightly`":             0,
		"lockd run: jobs/nightly opens at 04:00":                   0,
		`client.lock("reports/daily", hold=3600)`:                  0,
	} {
		if got := acquiresWithoutHold(text); len(got) != want {
			t.Errorf("%q: found %q, want %d", text, got, want)
		}
	}
}

// readUsersExamples returns the texts from which users copy, by path.
func readUsersExamples(t *testing.T) map[string]string {
	texts := make(map[string]string)
	for name, text := range readRepository(t).files {
		if name == "README.md" || path.Dir(name) == "docs" {
			texts[name] = text
		}
	}
	webPages, err := fs.Glob(os.DirFS("../.."), "httpapi/webui/pages/*.html")
	if err != nil || len(webPages) == 0 {
		t.Fatalf("found no web pages: %v", err)
	}
	for _, name := range append(webPages,
		"cmd/lockd/help_examples.go", "client/client.go", "client/js/README.md", "client/python/src/lockd/__init__.py",
		"client/python/lockd_asyncio.py", "docker-compose.yml",
	) {
		text, err := os.ReadFile(path.Join("../..", name))
		if err != nil {
			t.Fatal(err)
		}
		texts[name] = string(text)
	}
	return texts
}

// A reader who tries such an example on a real cluster records a run of the job, which clears its alerts, or keeps the
// real run out. One who schedules it runs the job on every host.
func TestOnlyTheScheduledJobUsesItsLock(t *testing.T) {
	for name, text := range readUsersExamples(t) {
		for _, example := range acquiresWithoutHold(text) {
			t.Errorf("%s: this needs a hold, or another lock: %s", name, example)
		}
	}
}
