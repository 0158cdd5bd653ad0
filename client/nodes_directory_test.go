package client

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// useDirectory sets LOCKD_CLIENT_DIR to a new directory with these files.
func useDirectory(t *testing.T, files map[string]string) string {
	dir := t.TempDir()
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv(directoryVariable, dir)
	t.Setenv("LOCKD_ADDR", "") // TestMain sets it
	return dir
}

func TestDirectoryAddresses(t *testing.T) {
	want := []string{"http://a:1", "https://b:2"}
	for _, text := range []string{
		"a:1,https://b:2", "a:1\nhttps://b:2\n", "\ufeff# ours\r\n a:1 # first, c:3\r\n\r\nhttps://b:2\r\n#d:4",
	} {
		dir := useDirectory(t, map[string]string{"addresses": text})
		for _, value := range pasted(dir) {
			t.Setenv(directoryVariable, value)
			if c := New(); !slices.Equal(c.nodes.named().bases, want) || c.Check() != nil {
				t.Errorf("%q in %q: %q, %v", text, value, c.nodes.named().bases, c.Check())
			}
		}
	}
	t.Setenv("LOCKD_ADDR", "c:3")
	if got := New().nodes.named().bases; !slices.Equal(got, []string{"http://c:3"}) {
		t.Errorf("with LOCKD_ADDR: %q", got)
	}
}

func TestBrokenDirectoryIsAnErrorWithItsPath(t *testing.T) {
	wantError := func(c *Client, path string) {
		t.Helper()
		err := c.Check()
		if err == nil || !strings.Contains(err.Error(), path) {
			t.Fatalf("Check returns %v, want an error with %s", err, path)
		}
		if _, err := c.TryLock(t.Context(), Exclusive("a")); err == nil || !strings.Contains(err.Error(), path) {
			t.Errorf("TryLock returns %v, want an error with %s", err, path)
		}
	}
	for _, files := range []map[string]string{nil, {"addresses": ""}, {"addresses": "# a:1\n"}, {"addresses": "a:1#"}} {
		dir := useDirectory(t, files)
		wantError(New(), filepath.Join(dir, "addresses"))
	}
	missing := filepath.Join(t.TempDir(), "missing")
	t.Setenv(directoryVariable, missing)
	wantError(New(), missing)

	t.Setenv(directoryVariable, "lockd_abc_hunter0123456789abcdef")
	if err := New().Check(); err == nil || strings.Contains(err.Error(), "hunter") {
		t.Errorf("with a token in the variable: %v", err)
	}
}

func TestFileInUTF16IsAnErrorWithItsPathAndVariable(t *testing.T) {
	const inUTF16 = "\xff\xfea\x00\r\x00\n\x00"
	wantError := func(path, variable, innocent string) {
		t.Helper()
		text := fmt.Sprint(New().Check())
		isNamed := strings.Contains(text, path) && strings.Contains(text, variable)
		if !isNamed || !strings.Contains(text, "UTF-8") || strings.Contains(text, innocent) {
			t.Errorf("got %q, want an error with %s, %s and UTF-8, and without %s", text, path, variable, innocent)
		}
	}
	for name, variable := range map[string]string{
		"addresses": "LOCKD_ADDR", "token": "LOCKD_TOKEN_FILE", "ca.pem": "LOCKD_CACERT",
	} {
		files := map[string]string{"addresses": "https://localhost:1"}
		files[name] = inUTF16
		path := filepath.Join(useDirectory(t, files), name)
		wantError(path, directoryVariable, variable)
		if name != "addresses" {
			t.Setenv(variable, path)
			wantError(path, variable, directoryVariable)
			t.Setenv(variable, "")
		}
	}
	useDirectory(t, map[string]string{"addresses": "https://localhost:1"})
	path := writeTestFile(t, "client.pem", inUTF16)
	t.Setenv("LOCKD_CLIENT_CERT", path)
	t.Setenv("LOCKD_CLIENT_KEY", path)
	wantError(path, "LOCKD_CLIENT_CERT", directoryVariable)
}

func TestDirectoryCredentials(t *testing.T) {
	useDirectory(t, nil)
	if got := CredentialsFromEnvironment(); got != (Credentials{}) {
		t.Errorf("without the optional files: %+v", got)
	}
	dir := useDirectory(t, map[string]string{"token": "lockd_saved", "ca.pem": ""})
	t.Chdir(dir)
	t.Setenv(directoryVariable, ".")
	want := Credentials{CACertFile: filepath.Join(dir, "ca.pem"), AccessTokenFile: filepath.Join(dir, "token")}
	if got := CredentialsFromEnvironment(); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	t.Setenv("LOCKD_CACERT", "own.pem")
	want.CACertFile = "own.pem"
	if got := CredentialsFromEnvironment(); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestOwnTokenFileSettlesTheConflictWithAnOuterRun(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"token", "outer", "own"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("lockd_"+name), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("LOCKD_CLIENT_DIR", dir)
	t.Setenv("LOCKD_TOKEN_FILE", filepath.Join(dir, "outer"))
	t.Setenv("_LOCKD_RUN_TOKEN_FILE", filepath.Join(dir, "outer"))
	c := New("127.0.0.1:1")
	if err := c.Check(); err == nil || !strings.Contains(err.Error(), "another access token") {
		t.Errorf("with the run's file: %v, want the conflict", err)
	}
	c.Credentials.AccessTokenFile = filepath.Join(dir, "own")
	if token, err := c.accessToken(); token != "lockd_own" || err != nil {
		t.Errorf("with the program's file: %q, %v", token, err)
	}
}

func TestOtherTokensBeatTheDirectory(t *testing.T) {
	useDirectory(t, map[string]string{"token": "lockd_saved\n"})
	for _, tt := range []struct{ variable, file, field, want string }{
		{want: "lockd_saved"},
		{variable: "7", want: "lockd_saved"}, // a fencing token
		{variable: "lockd_variable", want: "lockd_variable"},
		{field: "lockd_field", want: "lockd_field"},
		{file: writeTestFile(t, "token", "lockd_file"), field: "lockd_field", want: "lockd_file"},
	} {
		t.Setenv("LOCKD_TOKEN", tt.variable)
		t.Setenv("LOCKD_TOKEN_FILE", tt.file)
		c, sent := sentTokens(nil, http.StatusUnauthorized, "localhost")
		if tt.field != "" {
			c.Credentials.AccessToken = tt.field
		}
		err := c.Do(t.Context(), Request{Path: "/"}, nil)
		if err == nil || !slices.Equal(*sent, []string{"localhost " + tt.want}) {
			t.Errorf("%+v: sent %q, %v", tt, *sent, err)
		}
	}
}
