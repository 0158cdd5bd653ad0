//go:build tools

package manual

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
)

// failures records what would fail a test.
type failures struct {
	testing.TB
	messages []string
}

func (f *failures) Errorf(format string, args ...any) {
	f.messages = append(f.messages, fmt.Sprintf(format, args...))
}

func (f *failures) Fatalf(format string, args ...any) {
	f.Errorf(format, args...)
	runtime.Goexit()
}

func TestShell(t *testing.T) {
	for _, c := range []struct{ name, page, failure string }{
		{"state lasts", "```sh\nA=kept\nsleep 600 &\n```\n```console\n$ ./lockd $A\nkept\n```\n", ""},
		{"wrong output", "```console\n$ lockd yes\nno\n```\n", "the page shows"},
		{"failure beside a job", "```sh\nsleep 600 &\nfalse\ntrue\n```\n", "a command failed"},
		{"failure in an assignment", "```console\n$ A=$(false)\n```\n", "a command failed"},
		{"failure in a pipe", "```sh\nfalse | cat\n```\n", "a command failed"},
	} {
		t.Run(c.name, func(t *testing.T) {
			f, done := &failures{TB: t}, make(chan struct{})
			go func() {
				defer close(done)
				NewShell(f, "/bin/echo").Run(Parse("page.md", c.page)...)
			}()
			<-done
			if got := strings.Join(f.messages, "\n"); !strings.Contains(got, c.failure) || (got == "") != (c.failure == "") {
				t.Errorf("failures %q, want %q", got, c.failure)
			}
		})
	}
}
