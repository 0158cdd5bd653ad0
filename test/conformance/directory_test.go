//go:build conformance

package conformance

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"unicode/utf16"

	"lockd/api"
	"lockd/client"
	"lockd/test/internal/adapter"
)

// The scenarios of this file are the rules for LOCKD_CLIENT_DIR.

// files is the content of a directory, by name.
type files map[string]string

// absent stands for a file that a directory lacks.
const absent = "(absent)"

// newDirectory writes what "lockd access token --save" would for the scene's proxy, with some changes.
func (s *scene) newDirectory(changes files) string {
	all := files{"addresses": strings.Join(s.proxy.addrs, "\n") + "\n", "ca.pem": absent, "token": absent}
	if s.cluster.caFile != "" {
		all["ca.pem"], all["token"] = s.readFile(s.cluster.caFile), s.cluster.token+"\n"
	}
	maps.Copy(all, changes)
	dir := filepath.Join(s.t.TempDir(), "the client's directory")
	s.require(os.Mkdir(dir, 0o700))
	for name, text := range all {
		if text != absent {
			s.require(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		}
	}
	return dir
}

func (s *scene) require(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *scene) readFile(path string) string {
	text, err := os.ReadFile(path)
	s.require(err)
	return string(text)
}

func inDirectory(dir string) string { return "LOCKD_CLIENT_DIR=" + dir }

// newToken returns an access token for the scene's namespace.
func (s *scene) newToken() (token api.NewAccessToken) {
	body := api.NewTokenRequest{Name: s.namespace, Rules: []string{"lock:" + s.namespace}}
	s.cluster.do(s.t, post("/v1/access/tokens", body), &token)
	return token
}

// recordTokens returns a function that reports the access token of the client's last request.
func (s *scene) recordTokens() (last func() string) {
	var header atomic.Value
	header.Store("")
	s.proxy.inject(func(r request, forward handler) (response, error) {
		header.Store(r.header.Get("Authorization"))
		return forward(r)
	})
	return func() string { return strings.TrimPrefix(header.Load().(string), "Bearer ") }
}

// requireConnects has a new client take a lock, and release it.
func (s *scene) requireConnects(situation string, env ...string) {
	s.t.Helper()
	release, err := s.hold(env...)
	if err != nil {
		s.t.Fatalf("%s: the client gets no lock: %v", situation, err)
	}
	release()
}

// A directory is all that a client needs, also as editors and env files leave it.
func directory(s *scene) {
	saved := s.newDirectory(nil)
	s.requireConnects("as it was saved", inDirectory(saved))

	edited := "\ufeff# nodes\r\n" + s.proxy.addrs[0] + " , " + s.proxy.addrs[1] + ",\r\n\r\n#https://not an address\r\n" +
		"\t\"" + s.proxy.addrs[2] + "\"  # the third"
	dir := s.newDirectory(files{
		"addresses": edited,
		"ca.pem":    "\ufeff" + strings.ReplaceAll(s.readFile(s.cluster.caFile), "\n", "\r\n"),
		"token":     "\ufeff" + s.cluster.token + "\r\n",
	})
	s.requireConnects("after an editor on Windows", inDirectory(` "`+dir+"/\"\r"))

	workDir, err := os.Getwd()
	s.require(err)
	relative, err := filepath.Rel(workDir, dir)
	s.require(err)
	s.requireConnects("with a relative path", inDirectory(relative))
}

// A file in UTF-16, as Windows PowerShell writes it, is refused. The error names that file, and no variable that the
// user has not set. The scripts refuse no such file, because they drop all bytes but printable ASCII.
func directoryInUTF16(s *scene) {
	for name, content := range (files{"addresses": s.proxy.addrs[0], "token": s.cluster.token}) {
		dir := s.newDirectory(files{name: inUTF16("\ufeff" + content + "\r\n")})
		text, path := s.requireRefusal(name+" in UTF-16", inDirectory(dir)), filepath.Join(dir, name)
		if !strings.Contains(text, path) || strings.Contains(text, "LOCKD_TOKEN_FILE") {
			s.t.Fatalf("the error must show %s, and not blame LOCKD_TOKEN_FILE: %s", path, text)
		}
	}
}

func inUTF16(text string) string {
	var encoded []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		encoded = binary.LittleEndian.AppendUint16(encoded, unit)
	}
	return string(encoded)
}

// The directory of an open cluster has only addresses.
func directoryOfOpenCluster(s *scene) {
	s.requireConnects("without ca.pem and token", inDirectory(s.newDirectory(nil)))
}

// Each variable wins over its file, and leaves the other files in use. An empty one does not count, and neither do the
// fencing tokens that lockd run puts into LOCKD_TOKEN.
func directoryPrecedence(s *scene) {
	s.requireConnects("LOCKD_ADDR", inDirectory(s.newDirectory(files{"addresses": absent})),
		"LOCKD_ADDR="+strings.Join(s.proxy.addrs, ","))
	s.requireConnects("LOCKD_CACERT", inDirectory(s.newDirectory(files{"ca.pem": "no certificate"})),
		"LOCKD_CACERT="+s.cluster.caFile)

	inVariable, inFile := s.newToken().Token, s.newToken().Token
	file := filepath.Join(s.newDirectory(files{"token": inFile}), "token")
	dir, lastToken := inDirectory(s.newDirectory(nil)), s.recordTokens()
	type row struct {
		want string
		env  []string
	}
	rows := map[string]row{
		"LOCKD_TOKEN":      {inVariable, []string{dir, "LOCKD_TOKEN=" + inVariable}},
		"LOCKD_TOKEN_FILE": {inFile, []string{dir, "LOCKD_TOKEN=" + inVariable, "LOCKD_TOKEN_FILE=" + file}},
		"empty variables and fencing tokens": {
			s.cluster.token, []string{dir, "LOCKD_TOKEN=17,4", "LOCKD_TOKEN_FILE=", "LOCKD_CACERT=", "LOCKD_ADDR="},
		},
	}
	for situation, r := range rows {
		s.requireConnects(situation, r.env...)
		if lastToken() != r.want {
			s.t.Fatalf("%s: the client has sent the wrong access token", situation)
		}
	}
}

// A token that the program passes wins over the directory's.
func directoryTokenArgument(s *scene) {
	token, lastToken := s.newToken().Token, s.recordTokens()
	s.requireConnects("an argument", inDirectory(s.newDirectory(nil)), adapter.TokenVariable+"="+token)
	if lastToken() != token {
		s.t.Fatalf("the client has not sent the access token of its argument")
	}
}

// What a client cannot read fails even an endless wait, and never counts as absent. The error has the path, unless
// that is a secret. No request is sent.
func directoryErrors(s *scene) {
	withDeadLink := func(name string) string {
		dir := s.newDirectory(files{name: absent})
		s.require(os.Symlink("..data/"+name, filepath.Join(dir, name)))
		return dir
	}
	missing := filepath.Join(s.t.TempDir(), "missing")
	for situation, r := range map[string]struct{ dir, file, addrs string }{
		"no directory":                   {dir: missing},
		"no directory beside LOCKD_ADDR": {dir: missing, addrs: s.proxy.addrs[0]},
		"a file for a directory":         {dir: s.cluster.caFile},
		"no addresses":                   {dir: s.newDirectory(files{"addresses": absent}), file: "addresses"},
		"only a comment":                 {dir: s.newDirectory(files{"addresses": "# none\n,\n"}), file: "addresses"},
		"an empty token":                 {dir: s.newDirectory(files{"token": "\n"}), file: "token"},
		"a dead link to the token":       {dir: withDeadLink("token"), file: "token"},
		"a dead link to the CA":          {dir: withDeadLink("ca.pem"), file: "ca.pem"},
	} {
		text, path := s.requireRefusal(situation, inDirectory(r.dir), "LOCKD_ADDR="+r.addrs), filepath.Join(r.dir, r.file)
		if !strings.Contains(text, path) {
			s.t.Fatalf("%s: the error must show %s: %s", situation, path, text)
		}
	}
	declared := "lockd_" + strings.Repeat("Zq7x", 8)
	for _, secret := range []string{s.cluster.token, declared, s.stranger.issuer.JWT(jwtSubject, lastingJWT)} {
		for _, addrs := range []string{"", s.proxy.addrs[0]} {
			text := s.requireRefusal("a secret for a directory", inDirectory(secret), "LOCKD_ADDR="+addrs)
			if !strings.Contains(text, "(secret)") || strings.Contains(text+s.stderr.String(), secret[len(secret)-16:]) {
				s.t.Fatalf("the error must hide a secret in LOCKD_CLIENT_DIR: %s", text)
			}
		}
	}
}

// A token does not travel unencrypted to another machine. On Linux, 0.0.0.0 reaches the proxy, but is no loopback
// address.
func directoryWithoutTLS(s *scene) {
	exposed := strings.Replace(s.proxy.addrs[0], "127.0.0.1", "0.0.0.0", 1)
	dir := s.newDirectory(files{"addresses": exposed, "token": s.cluster.token})
	tokenFile := "LOCKD_TOKEN_FILE=" + filepath.Join(dir, "token")
	situations := map[string][]string{
		"the directory's token": {inDirectory(dir)},
		"LOCKD_TOKEN":           {inDirectory(dir), "LOCKD_TOKEN=" + s.cluster.token},
		"LOCKD_TOKEN_FILE":      {inDirectory(dir), tokenFile},
		"no directory":          {"LOCKD_ADDR=" + exposed, tokenFile},
	}
	if s.isScript() { // a script checks all addresses at its start, and the clients each one when they use it
		situations["a later address"] = []string{"LOCKD_ADDR=" + s.proxy.addrs[0] + "," + exposed, tokenFile}
		situations["no scheme"] = []string{"LOCKD_ADDR=" + strings.TrimPrefix(exposed, "http://"), tokenFile}
	}
	for situation, env := range situations {
		if text := s.requireRefusal(situation, env...); !strings.Contains(text, "https") {
			s.t.Fatalf("%s: the error must advise https: %s", situation, text)
		}
	}
	s.requireConnects("loopback", "LOCKD_ADDR="+s.proxy.addrs[0], tokenFile)
}

// requireRefusal returns the error of a client that must not send a request.
func (s *scene) requireRefusal(situation string, env ...string) string {
	s.t.Helper()
	_, err := s.hold(env...)
	if err == nil || s.proxy.requests.Load() > 0 {
		s.t.Fatalf("%s: the client has sent a request, and ends with %v", situation, err)
	}
	return err.Error()
}

// A mounted Secret of Kubernetes has links through ..data, which an update points to a new directory. A holder follows
// it, so the old token can be revoked.
func directoryInSecret(s *scene) {
	old, successor, lastToken := s.newToken(), s.newToken(), s.recordTokens()
	mount := s.t.TempDir()
	data := filepath.Join(mount, "..data")
	publish := func(version int, token string) string {
		name := fmt.Sprint("..", version)
		s.require(os.Rename(s.newDirectory(files{"token": token}), filepath.Join(mount, name)))
		s.require(errors.Join(os.Symlink(name, data+"_tmp"), os.Rename(data+"_tmp", data)))
		return filepath.Join(mount, name)
	}
	first := publish(1, old.Token)
	for _, name := range []string{"addresses", "ca.pem", "token"} {
		s.require(os.Symlink("..data/"+name, filepath.Join(mount, name)))
	}
	release, err := s.hold(inDirectory(mount))
	if err != nil {
		s.t.Fatalf("the client gets no lock: %v", err)
	}
	publish(2, successor.Token)
	s.require(os.RemoveAll(first))
	s.cluster.do(s.t, client.Request{Method: http.MethodDelete, Path: fmt.Sprint("/v1/access/tokens/", old.ID)}, nil)
	release()
	if lastToken() != successor.Token {
		s.t.Fatalf("the client has not sent the new access token")
	}
}
