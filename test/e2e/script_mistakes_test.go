//go:build curl && slow

package e2e

import (
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"

	"lockd/internal/testing/proc"
)

// cancelAt lets the script's next call of a program die of SIGTERM, as when GitLab or Jenkins cancels a job's processes
// one by one, children first. The directory "cancelled" exists from then on.
func (s *exampleSite) cancelAt(program string) {
	s.t.Helper()
	path, err := exec.LookPath(program)
	s.require(err)
	// run-job tries its timeout on "sleep 10" before the acquire.
	s.write(program, "#!/bin/sh\n"+`[ "$1" != 10 ] && mkdir cancelled 2>/dev/null && kill -TERM $$`+
		"\nexec "+path+` "$@"`+"\n")
}

// checkLocalMistakes checks that with-lock or run-job takes no mistake on its own host for an outage, which it would
// wait out for longer than the test does. The command must write to the site's log.
func (s *exampleSite) checkLocalMistakes(command string) {
	s.t.Helper()
	node := httptest.NewTLSServer(http.NotFoundHandler()) // curl loads the CA only after it has connected
	defer node.Close()
	wantRefusal := func(settings, message string) {
		s.t.Helper()
		r := s.start("env " + settings + " " + command)
		r.wantFailure(125, message)
		if output := r.output(); strings.Contains(output, "may hold") {
			s.t.Errorf("with %s, nothing was sent, but the script says: %s", settings, output)
		}
	}
	s.write("utf16.pem", "\xff\xfe-\x00-\x00")
	deadNode := "https://" + proc.RefusingAddress(s.t)
	wantRefusal("LOCKD_CACERT=utf16.pem LOCKD_ADDR="+deadNode+","+node.URL, "cannot load utf16.pem")
	wantRefusal("LOCKD_TOKEN_FILE= LOCKD_ADDR=htp://127.0.0.1:1,http://127.0.0.1:99999", "any of the addresses")
	curl := s.read("curl")
	s.edit("curl", `"$@"`, `--option-of-a-later-curl "$@"`)
	wantRefusal("", "--option-of-a-later-curl")
	s.write("curl", curl)
	s.wantHolders(0)

	s.start("env LOCKD_ADDR=http://127.0.0.1:99999,$LOCKD_ADDR " + command).wantExit(0)
	s.wantHolders(1)
}
