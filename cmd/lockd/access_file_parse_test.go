package main

import (
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"reflect"
	"strings"
	"testing"
	"time"

	"lockd/httpapi"
	"lockd/internal/access"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/testissuer"
)

// testSecret returns the secret of a declared token, which contains secretMark.
func testSecret(number int) string { return fmt.Sprintf("lockd_%s%025d", secretMark, number) }

// parseAccessText parses a text as /etc/access.yaml, beside some secrets and the files in more.
func parseAccessText(text string, more map[string]string) (*access.Declaration, error) {
	files := map[string]string{
		"/etc/access.yaml": text, "/etc/one": testSecret(1) + "\n", "/etc/copy": testSecret(1),
		"/run/two": "\ufeff" + testSecret(2) + "\r\n", "/etc/short": "lockd_" + secretMark, "/etc/empty": "\n",
	}
	maps.Copy(files, more)
	return parseAccessFile("/etc/access.yaml", func(path string) ([]byte, error) {
		if content, exists := files[path]; exists {
			return []byte(content), nil
		}
		return nil, &fs.PathError{Op: "open", Path: path, Err: fs.ErrNotExist}
	})
}

func TestAccessFileErrorsNameTheirLine(t *testing.T) {
	const github = `github: {url: "https://token.actions.githubusercontent.com", audience: lockd}`
	issuer := func(lines ...string) string {
		return "allow: {}\nissuers:\n  ci:\n    " + strings.Join(lines, "\n    ")
	}
	tokens := func(lines ...string) string { return "allow: {}\ntokens:\n  " + strings.Join(lines, "\n  ") }
	secrets := func(list string) string { return tokens("a: {rules: [read], secret_files: " + list + "}") }
	var manyIssuers strings.Builder
	for i := range 101 {
		fmt.Fprintf(&manyIssuers, "  i%d: {kubernetes: true, audience: a%[1]d}\n", i)
	}
	for _, tt := range [][2]string{
		{"", "line 1: the file is empty"},
		{"# allow: {}\n", "line 1: the file is empty"},
		{"issuers: {}", "line 1: the key allow is missing"},
		{"\nallow:\n", "line 2: allow: has no value"},
		{"allow: {}\ntoken: {}", "line 2: token: unknown key; the nearest known is tokens"},
		{"allow: {}\nusers: {}", "line 2: users: unknown key; the keys here are issuers, allow, tokens"},
		{"allow: {}\n---\nallow: {}", "line 3: a second YAML document"},
		{"allow:\n\ta: [read]", "line 2: is indented with a tab"},
		{"allow: [a]", "line 1: allow: must have entries"},
		{"allow:\n  a: [read]\n  a: [lock]", "line 3: allow: a: is already in line 2"},
		{"allow:\n  a:\n  b: [read]", "line 2: allow: a: must be a list"},
		{"allow:\n  a: read", "line 2: allow: a: must be a list"},
		{"allow:\n  a: [lock: jobs]", "line 2: allow: a: must be a list of texts"},
		{"allow:\n  [a]: [read]", "line 2: a key must be a text"},
		{"allow:\n  a: [write]", `line 2: allow: a: rules has a text that is no rule`},
		{"allow:\n  a: ['lock:a,read:b']", "line 2: allow: a: rules has the rule"},
		{"allow:\n  a*b: [read]", `line 2: allow: a*b: name must not have "*"`},
		{"allow:\n  a b: [read]", "line 2: allow: a b: name can never match"},
		{"allow:\n  anyone: [read, 'lock:*']", `line 2: allow: anyone: rules cannot include "lock:*"`},
		{"allow:\n  anyone: [admin]", `line 2: allow: anyone: rules cannot include "admin"`},
		{
			"allow:\n  github:repo:acme*: [read]\nissuers:\n  " + github,
			"line 2: allow: github:repo:acme*: name covers strangers",
		},
		{"allow: {}\nissuers:\n  " + github + "\n  my" + github, "line 4: issuers: mygithub: the issuer github already has"},
		{"allow: {}\nissuers:\n  spiffe: {kubernetes: true}", "line 3: issuers: spiffe: issuer is a name that begins"},
		{"allow: {}\nissuers:\n" + manyIssuers.String(), "line 103: issuers: i100: there are 100 issuers"},
		{issuer("url: https://ci.test"), "line 3: issuers: ci: audience is needed"},
		{issuer("audience: a", "url: http://ci.test"), "line 5: issuers: ci: url: must begin with https://"},
		{issuer("kubernetes: true", "audience:"), "line 5: issuers: ci: audience: has no value"},
		{issuer("kubernetes: true", "audience: [a]"), "line 5: issuers: ci: audience: must be one text"},
		{issuer("kubernetes: true", "audience: !vault a"), "line 5: issuers: ci: audience: must be one text"},
		{issuer("kubernetes: maybe"), "line 4: issuers: ci: kubernetes: must be true or false"},
		{issuer("name-claim: sub"), "line 4: issuers: ci: name-claim: unknown key; the nearest known is name_claim"},
		{issuer("kubernetes: true", "url: https://ci.test"), "line 5: issuers: ci: url: cannot stand beside kubernetes"},
		{issuer("kubernetes: true", "jwks: {keys: []}"), "line 5: issuers: ci: jwks: cannot stand beside kubernetes"},
		{issuer("kubernetes: true", "ca_file: one"), "line 5: issuers: ci: ca_file: cannot stand beside kubernetes"},
		{issuer("ca: a", "ca_file: one"), "line 5: issuers: ci: ca_file: cannot stand beside ca"},
		{issuer("ca_file: empty"), "line 4: issuers: ci: ca_file: /etc/empty is empty"},
		{issuer("ca_file: none"), "line 4: issuers: ci: ca_file: open /etc/none"},
		{issuer("url: https://ci.test", "audience: a", "ca_file: one"), "line 6: issuers: ci: ca_file: must be whole cert"},
		{issuer("url: https://ci.test", "audience: a", "jwks: {keys: [{k: a}]}"), "line 6: issuers: ci: jwks: has a private"},
		{tokens("anyone: {rules: [read], secret_files: [one]}"), "line 3: tokens: anyone: name is that of callers"},
		{tokens("a: {secret_files: [one]}"), "line 3: tokens: a: rules is needed"},
		{tokens("a:", "  secret_files: [one]", "  rules: [write]"), "line 5: tokens: a: rules: has a text that is no rule"},
		{tokens("a: {rules: [read]}"), "line 3: tokens: a: a token needs secret_files"},
		{tokens("a: {rules: [read], secret: " + testSecret(1) + "}"), "line 3: tokens: a: secret: unknown key"},
		{tokens(testSecret(1) + ": {rules: [read], secret_files: [one]}"), "line 3: a secret stands in place of a name"},
		{"allow:\n  " + testSecret(1) + ": [read]", "line 2: a secret stands in place of a name"},
		{secrets("[one, copy, /run/two]"), "line 3: tokens: a: secret_files: a token needs"},
		{secrets("[one, " + testSecret(2) + "]"), "line 3: tokens: a: secret_files: has a secret in place of a path"},
		{secrets("[none]"), "line 3: tokens: a: secret_files: open /etc/none"},
		{secrets("[none, neither]"), "line 3: tokens: a: secret_files: open /etc/neither"},
		{secrets("[one, empty]"), "line 3: tokens: a: secret_files: /etc/empty is empty"},
		{secrets("[short]"), "line 3: tokens: a: secret_files: /etc/short must have from 32"},
		{
			secrets("[one]") + "\n  b: {rules: [read], secret_files: [copy]}",
			"line 4: tokens: b: secret_files: /etc/copy has the secret of the token a",
		},
	} {
		_, err := parseAccessText(tt[0], nil)
		if err == nil || !strings.HasPrefix(err.Error(), tt[1]) || strings.Contains(err.Error(), secretMark) {
			t.Errorf("%q: %v, want %s", tt[0], err, tt[1])
		}
	}
}

func TestSecretsOfADeclaredToken(t *testing.T) {
	for list, want := range map[string]struct{ tokens, warnings int }{
		"[one]": {1, 0}, "[one, /run/two]": {2, 0}, "[one, copy]": {1, 0}, "[one, none]": {1, 1}, "[none, one]": {1, 1},
	} {
		d, err := parseAccessText("allow: {}\ntokens:\n  a: {rules: [read], secret_files: "+list+"}", nil)
		if err != nil || len(d.Tokens) != want.tokens || len(d.Warnings) != want.warnings {
			t.Errorf("%s: %+v, %v", list, d, err)
			continue
		}
		if c, ok := new(access.Policy).WithDeclaration(d).CallerWithToken(testSecret(1), time.Now()); !ok || c.Name != "a" {
			t.Errorf("%s: the first secret gives %+v", list, c)
		}
	}
}

func TestSpellingsOfAnAccessFileHaveOneDigest(t *testing.T) {
	ci := testissuer.NewTLS(t)
	keys, ca := string(ci.JWKS()), string(ci.CA())
	plain := fmt.Sprintf(`issuers:
  a: {url: "https://a.test", audience: "1", jwks: %s}
  b: {url: "https://b.test", audience: lockd, ca_file: ca.pem}
  c: {kubernetes: true}
allow:
  a:x: [lock:jobs]
  b:x: [lock:jobs]
`, keys)
	var want uint64
	for i, text := range []string{
		plain,
		"\ufeff---\r\n# who may\r\n" + strings.ReplaceAll(plain, "\n", "\r\n") + "  unused: []\r\ntokens:\r\n",
		fmt.Sprintf(`allow:
  "b:x": &jobs
    - lock:jobs
  a:x: *jobs
issuers:
  c: {kubernetes: yes, audience: lockd, name_claim: sub, renew_by_secret: true}
  b: {url: "https://b.test", audience: lockd, ca: %q, kubernetes: false}
  a: {url: "https://a.test", audience: 1, jwks: %q}`, ca, keys),
	} {
		d, err := parseAccessText(text, map[string]string{"/etc/ca.pem": strings.ReplaceAll(ca, "\n", "\r\n")})
		if err != nil {
			t.Fatalf("text %d: %v", i, err)
		}
		if want = cmp.Or(want, d.Digest()); d.Digest() != want {
			t.Errorf("text %d means something else: %+v", i, d)
		}
	}
}

func TestAccessFileOfTheManualLoads(t *testing.T) {
	text := manual.Parse("docs/access-file.md", manual.Read(t, "docs/access-file.md"))[0].Text()
	d, err := parseAccessText(text, map[string]string{"/etc/tokens/prometheus": testSecret(3)})
	if err != nil {
		t.Fatal(err)
	}
	pods := access.Issuer{Name: "k8s", Audience: "lockd", NameClaim: "sub", RenewBySecret: true, InCluster: true}
	if !reflect.DeepEqual(d.Issuers[1], pods) || len(d.Grants) != 2 || len(d.Tokens) != 1 {
		t.Errorf("the example declares %+v", d)
	}
	if warnings := httpapi.DeclarationWarnings(d, false); len(warnings) > 0 {
		t.Errorf("the example has the warnings %q", warnings)
	}
}

func TestAccessFileWarnings(t *testing.T) {
	d, err := parseAccessText(`
issuers: {k8s: {kubernetes: true}}
allow: {"k8s:system:serviceaccount:*": [read], "kube:a": [read], a: [read]}
tokens: {a: {rules: [read], secret_files: [one]}}`, nil)
	if err != nil {
		t.Fatal(err)
	}
	wantText(t, "the warnings", strings.Join(httpapi.DeclarationWarnings(d, false), "\n"),
		"k8s:system:serviceaccount:*: every pod", `add the issuer "kube"`, "a: the token of this name has only")
}
