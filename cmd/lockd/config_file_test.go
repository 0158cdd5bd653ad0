package main

import (
	"os"
	"reflect"
	"strings"
	"testing"
)

func TestSettingsAsPeopleWriteThem(t *testing.T) {
	t.Setenv("HOME", "/nonexistent/me")
	const plain = "data-dir: /nonexistent/me/größe\nsecure: true\nallowed-hosts: [a, b]\n"
	want := defaultConfig()
	want.DataDir, want.Secure, want.Addrs.AllowedHosts = "/nonexistent/me/größe", true, []string{"a", "b"}
	check := func(name string, args, environ []string) {
		if got, err := loadConfig(args, environ); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %v\ngot  %+v\nwant %+v", name, err, got, want)
		}
	}
	with := func(old, new string) string { return strings.ReplaceAll(plain, old, new) }
	for name, text := range map[string]string{
		"plain":                plain,
		"BOM":                  "\ufeff" + plain,
		"concatenated BOMs":    "\ufeff" + with("secure", "\ufeffsecure"),
		"CRLF":                 with("\n", "\r\n"),
		"CR":                   with("\n", "\r"),
		"a comment in Latin-1": "# gr\xf6\xdfe\n" + plain,
		"tabs between words":   with(": ", ":\t"),
		"tabs in empty lines":  with("\n", "\t\n\t\n\t# comment\n"),
		"odd comments":         "\u00a0\n\u00a0#\u00a0a\n" + with("true", "true # a\u00a0b"),
		"document markers":     "---\n" + plain + "---\n# nothing\n",
		"null for no value":    plain + "audit-log: null\ntls-cert: ~\ntls-key: Null\ninvitation: NULL\n",
		"home":                 with("/nonexistent/me", "~"),
		"yes":                  with("true", "Yes"),
		"curly quotes":         with("/nonexistent/me/größe", "“/nonexistent/me/größe”"),
		"a list as text":       with("[a, b]", "a, b,"),
		"a list as lines":      with("[a, b]", "|\n  a\n  b"),
		"an alias":             with("true", "&t true") + "timer-slack: *t\n",
	} {
		check(name, []string{"--config", writeFile(t, text)}, nil)
	}
	check("flags", []string{"--data-dir=~/größe", "--secure", "--allowed-hosts=a, b"}, nil)
	check("an environment file with quotes and CRLF", nil, []string{
		"LOCKD_DATA_DIR=\"~/größe\"\r", "LOCKD_SECURE='on'\r", "LOCKD_ALLOWED_HOSTS=\"a,b\"\r", "LOCKD_NAME=\"\"\r",
	})
}

func TestFileErrorsNameTheLine(t *testing.T) {
	for text, want := range map[string]string{
		"name: n1\n---\nsecure: true\n":              "line 3: a second YAML document",
		"---\n---\nsecure: true\n":                   "line 3: a second YAML document",
		"name: n1\ndata-dir: null\n":                 `line 2: data-dir: "null" stands for no value`,
		"name: n1\ndata-dir: ~\n":                    `line 2: data-dir: "~" stands for no value`,
		"name: n1\ndata-dir:\n":                      "line 2: data-dir: has no value",
		"name: n1\nsecure: null\n":                   "line 2: secure: has no value",
		"name: null\n":                               "line 1: name: has no value",
		"data-dir: $HOME/x\n":                        `line 1: data-dir: "$HOME/x" has a variable`,
		"data-dir: /srv/${NAME}\n":                   "line 1: data-dir: \"/srv/${NAME}\" has a variable",
		"data-dir: ~bob/x\n":                         "line 1: data-dir: \"~bob/x\": lockd expands only ~/",
		"data-dir: [a, b]\n":                         "line 1: data-dir: takes one value",
		"data-dir: {{ dir }}\n":                      "line 1: data-dir: takes one value",
		"data-dir: !env DIR\n":                       "line 1: data-dir: lockd does not know the tag !env",
		"secure: true\nname: a\nsecure: false\n":     `line 3: mapping key "secure" already defined at line 1`,
		"cluster:\n  n1: a:7080\n  n1: b:7080\n":     `line 3: mapping key "n1" already defined`,
		"name: n1\ncluster:\n\tn1: a:7080\n":         "line 3: is indented with a tab",
		"name: n1\n\tsecure: true\ngroups: 1\n":      "line 2: is indented with a tab",
		"name: n1\n  secure: true\ngroups: 1\n":      "line 2: mapping values are not allowed",
		"name: n1\npeer-names: *x\ngroups: 1\n":      "line 2: unknown anchor",
		"groups: 1\nname: \"n1\nsecure: true\n":      "line 2: found unexpected end of stream",
		"```yaml\nname: n1\n```\n":                   "line 1: found character that cannot start",
		"\xff\xfe#\x00\n\x00":                        "line 1: has bytes that are not text",
		"#\x00\n\x00a\x00":                           "line 2: has bytes that are not text",
		"name: n1\ndata-dir:\u00a0/srv\n":            "line 2: has a no-break space",
		"name: n1\ndata-dir: \u00a0/srv\n":           "line 2: has a no-break space",
		"name: n1\ndata-dir: /srv\u00a0# data\n":     "line 2: has a no-break space",
		"allowed-hosts:\n  -\u00a0a\n":               "line 2: has a no-break space",
		"cluster:\n\u00a0 n1: a:7080\n":              "line 2: has a no-break space",
		"secure=true\n":                              `line 1: is not of the form "key: value"`,
		"name: n1\ndata-dir: /gr\xf6\xdfe\n":         "line 2: has bytes that are not text",
		"name: n1\nallowed-host:\n  - a\n":           "line 2: unknown key allowed-host",
		"name: n1\r\n\r\ngroups: many\r\n":           `line 3: groups: "many"`,
		"name: n1\nlisten: 8080\n":                   `line 2: listen: "8080" is not of the form host:port`,
		strings.Repeat("# long\n", maxConfigBytes/4): "is larger than 1MiB",
	} {
		path := writeFile(t, text)
		_, err := loadConfig([]string{"--config", path}, nil)
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), path) {
			t.Errorf("%.50q: got %v, want the path and %q", text, err, want)
		}
	}
}

// The command wraps some flags, so a test of Config alone does not show that it reads every form of a value.
func TestServeReadsListsAndMappings(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, nodes := range []string{"{n2: b:1, n3: c:1}", "[n2=b:1, n3=c:1]"} {
		if err := os.WriteFile("lockd.yaml", []byte("allowed-hosts: [a, b]\ncluster: "+nodes), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, _, stderr := lockd(t, "serve", "--config=lockd.yaml"); !strings.Contains(stderr, "is not among n2, n3") {
			t.Errorf("%s: %s", nodes, stderr)
		}
	}
}

func TestBlankSettingInTheFileGetsAWarning(t *testing.T) {
	for _, tt := range []struct {
		line          string
		args, environ []string
		warns         bool
	}{
		{line: "zone:", warns: true},
		{line: `zone: ""`, warns: true},
		{line: "join:", warns: true},
		{line: "cluster:", warns: true},
		{line: "client-ca:", warns: true},
		{line: "audit-log:", warns: true},
		{line: "zone:", environ: []string{"LOCKD_ZONE="}, warns: true},
		{line: "zone:", environ: []string{"LOCKD_ZONE=a"}},
		{line: "zone:", args: []string{"--zone=a"}},
		{line: "zone: a"},
		{line: "zone: null"},
		{line: "join: []"},
	} {
		path := writeFile(t, "name: n1\n"+tt.line+"\n")
		c, err := loadConfig(append(tt.args, "--config", path), tt.environ)
		var want []string
		if key, _, _ := strings.Cut(tt.line, ":"); tt.warns {
			want = []string{path + ": line 2: " + key + " has no effect: its value is empty; write one, or remove the line"}
		}
		if err != nil || !reflect.DeepEqual(c.warnings, want) {
			t.Errorf("%+v: got %q, %v; want %q", tt, c.warnings, err, want)
		}
	}
}
