//go:build conformance

package conformance

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"lockd/internal/testing/proc"
	"lockd/test/internal/adapter"
)

// variablesOfRun returns what lockd run gives its command. The run bypasses the proxy, whose addresses therefore stand
// for another cluster.
func (s *scene) variablesOfRun() []string {
	return s.variablesOfRunWith(s.newDirectory(files{"addresses": strings.Join(s.cluster.urls, "\n")}))
}

func (s *scene) variablesOfRunWith(dir string) []string {
	run := exec.CommandContext(s.ctx, proc.BuildBinary(s.t), "run", s.other, "--", "env")
	run.Env, run.Stderr = []string{"PATH=" + os.Getenv("PATH"), inDirectory(dir)}, s.log.Writer()
	output, err := run.Output()
	s.require(err)
	isForeign := func(variable string) bool { return !strings.HasPrefix(strings.TrimPrefix(variable, "_"), "LOCKD_") }
	return slices.DeleteFunc(strings.Split(string(output), "\n"), isForeign)
}

// The variables of an outer lockd run override a directory that its command names. That is an error if the directory
// has none of the run's addresses, or another token. Variables that the command has set itself win as usual.
func directoryInRun(s *scene) {
	outer, nodes, otherToken := s.variablesOfRun(), strings.Join(s.cluster.urls, "\n"), s.newToken().Token
	inRun := func(changes files, env ...string) []string {
		return slices.Concat(outer, []string{inDirectory(s.newDirectory(changes))}, env)
	}
	ownTokenFile := "LOCKD_TOKEN_FILE=" + filepath.Join(s.newDirectory(nil), "token")
	ownAddr := "LOCKD_ADDR=" + s.proxy.addrs[0]
	for situation, r := range map[string]struct {
		want string
		env  []string
	}{
		"other addresses":               {"other addresses", inRun(nil)},
		"other addresses, an own token": {"other addresses", inRun(nil, ownTokenFile)},
		"another token":                 {"another access token", inRun(files{"addresses": nodes, "token": otherToken})},
		"another token, own addresses":  {"another access token", inRun(files{"token": otherToken}, ownAddr)},
	} {
		s.requireWords(s.requireRefusal(situation, r.env...), "LOCKD_CLIENT_DIR", r.want, "unset LOCKD_ADDR")
	}
	missing := filepath.Join(s.t.TempDir(), "missing")
	s.requireWords(s.requireRefusal("a missing directory", inRun(nil, inDirectory(missing))...), missing)

	reordered := slices.Concat(s.cluster.urls[1:], s.cluster.urls[:1])
	edited := files{"addresses": "# nodes\n" + strings.Join(reordered, "/, "), "token": " " + s.cluster.token + "\r\n"}
	s.requireConnects("no directory", outer...)
	s.requireConnects("an edited copy of the run's directory", inRun(edited)...)
	refreshed := files{"addresses": strings.Join(s.cluster.urls[1:], "\n") + "\n" + s.proxy.addrs[0]}
	s.requireConnects("a node was replaced since the run's start", inRun(refreshed)...)
	s.requireConnects("nothing to override", inRun(files{"addresses": absent, "token": absent})...)
	s.requireConnects("own variables", inRun(files{"token": otherToken}, ownAddr, ownTokenFile)...)

	runsOwn := s.newDirectory(files{"addresses": nodes})
	again := append(s.variablesOfRunWith(runsOwn), inDirectory(runsOwn))
	s.require(os.WriteFile(filepath.Join(runsOwn, "addresses"), []byte(nodes+"\n"+s.proxy.addrs[0]), 0o600))
	s.requireConnects("the run's own directory, which has got another node", again...)

	lastToken := s.recordTokens()
	unset := []string{"LOCKD_ADDR=", "LOCKD_CACERT=", "LOCKD_TOKEN_FILE="}
	s.requireConnects("after the error's advice", inRun(files{"token": otherToken}, unset...)...)
	if lastToken() != otherToken {
		s.t.Fatalf("the client has not used the directory's addresses and access token")
	}
}

// A token that the program passes replaces both the run's and the directory's, so they may differ. In Go, only
// AccessTokenFile replaces the run's file.
func directoryInRunWithArgument(s *scene) {
	dir := s.newDirectory(files{"addresses": strings.Join(s.cluster.urls, "\n"), "token": s.newToken().Token})
	argument := adapter.TokenVariable + "=" + s.cluster.token
	s.requireConnects("an argument", append(s.variablesOfRun(), inDirectory(dir), argument)...)
}
