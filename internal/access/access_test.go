package access

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestRulesAreParsed(t *testing.T) {
	for _, text := range []string{"read", "lock:jobs", "lock:jobs/deploy-*", "force:*/nightly", "read:team-*", "lock:jobs/a/b", "operate", "backup", "metrics", "admin", "read:jobs/*"} {
		if r, err := ParseRule(text); err != nil || r.String() != text {
			t.Errorf("%q became %q, %v", text, r, err)
		}
	}
	for _, text := range []string{"", "write", "lock:", "lock:/a", "lock:jobs/", "operate:jobs", "admin:jobs", "lock:a*b", "lock:jobs/a*b", "lock:**", " lock"} {
		if r, err := ParseRule(text); err == nil {
			t.Errorf("%q became the rule %+v", text, r)
		}
	}
}

// naivePattern matches as the documents say: "*" at the end of a part stands for any rest.
func naivePattern(pattern, name string) bool {
	return regexp.MustCompile("(?s)^" + strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, ".*") + "$").MatchString(name)
}

// naiveAllow decides by the texts of the rules.
func naiveAllow(rules []string, n Need) bool {
	for _, text := range rules {
		verb, target, hasTarget := strings.Cut(text, ":")
		if verb != string(n.Verb) && verb != "admin" && !((verb == "lock" || verb == "force") && n.Verb == "read") {
			continue
		}
		namespace, lock, hasLock := strings.Cut(target, "/")
		if (!hasTarget || naivePattern(namespace, n.Namespace)) && (!hasLock || naivePattern(lock, n.LockName)) {
			return true
		}
	}
	return false
}

var (
	targets = []string{"", ":a", ":a*", ":*", ":ab", ":a/x", ":a/x*", ":a*/xy", ":*/x", ":ab/*", ":a/x/y"}
	names   = []string{"a", "ab", "b", "x", "xy", "x/y", "y", "a*", "*"}
)

func TestRulesAllowWhatANaiveMatcherAllows(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var texts []string
		for range rapid.IntRange(0, 4).Draw(t, "rules") {
			verb := rapid.SampledFrom([]Verb{Read, Lock, Force, Operate, Backup, Metrics, Admin}).Draw(t, "verb")
			text := string(verb)
			if verbs[verb] {
				text += rapid.SampledFrom(targets).Draw(t, "target")
			}
			texts = append(texts, text)
		}
		rules, err := ParseRules(texts)
		if err != nil {
			t.Fatal(err)
		}
		c := Caller{Rules: rules}
		someAllowed := make(map[string]bool)
		verb := rapid.SampledFrom([]Verb{Read, Lock, Force}).Draw(t, "needed")
		for _, namespace := range names[:3] {
			for _, lock := range names {
				n := Need{verb, namespace, lock}
				allowed := c.May(n)
				if allowed != naiveAllow(texts, n) {
					t.Fatalf("%v: %v is allowed: %v", texts, n, allowed)
				}
				someAllowed[namespace] = someAllowed[namespace] || allowed
			}
			if someAllowed[namespace] && !c.MaySome(verb, namespace) {
				t.Fatalf("%v: a list of %s would be refused, but has a result", texts, namespace)
			}
			if someAllowed[namespace] && !c.MaySome(verb, "") {
				t.Fatalf("%v: a list of all namespaces would be refused, but has a result", texts)
			}
		}
		for _, v := range []Verb{Operate, Backup, Metrics, Admin} {
			if got := c.May(Need{Verb: v}); got != naiveAllow(texts, Need{Verb: v}) {
				t.Fatalf("%v: %s is allowed: %v", texts, v, got)
			}
		}
	})
}

func TestTokensAreChecked(t *testing.T) {
	now := time.Unix(1000, 0)
	text, id, hash := NewToken([TokenRandomBytes]byte{1, 2, 3})
	other, otherID, _ := NewToken([TokenRandomBytes]byte{4, 9: 5})
	if !regexp.MustCompile(`^lockd_[0-9a-v]{8}_[0-9a-v]{39}$`).MatchString(text) {
		t.Errorf("the token is %q", text)
	}
	p := Policy{Tokens: []Token{{ID: id, Name: "ci", Rules: Rules{{Verb: Lock, Namespace: "jobs"}}, Hash: hash, ExpiresAt: now.Add(time.Hour)}}}
	c, ok := p.CallerWithToken(text, now)
	if !ok || c.Name != "ci" || c.TokenID != id || !c.May(Need{Lock, "jobs", "x"}) || c.May(Need{Lock, "other", "x"}) {
		t.Errorf("the caller is %+v, %v", c, ok)
	}
	stolenID := strings.Replace(other, string(otherID), string(id), 1)
	stolenID = stolenID[:len(stolenID)-checksumLength] + checksumOf(stolenID[:len(stolenID)-checksumLength])
	for name, wrong := range map[string]string{
		"nothing": "", "another": other, "the secret of another": stolenID, "cut off": text[:len(text)-1], "longer": text + "0",
		"a wrong character": strings.Replace(text, string(id), "00000000", 1), "in capitals": strings.ToUpper(text),
	} {
		if c, ok := p.CallerWithToken(wrong, now); ok || len(c.Rules) > 0 {
			t.Errorf("%s is accepted, as %+v", name, c)
		}
	}
	if _, ok := p.CallerWithToken(text, now.Add(time.Hour)); ok {
		t.Error("it is accepted after its end")
	}
	p.Open = true
	if _, ok := p.CallerWithToken(other, now); ok {
		t.Error("an open cluster accepts an unknown token")
	}
	if c, _ := p.CallerWithToken(text, now); !c.May(Need{Verb: Operate}) {
		t.Error("a token has fewer rights than none")
	}
}

func TestGrantsAddUp(t *testing.T) {
	p := Policy{Grants: []Grant{
		{"spiffe://prod/ci/*", Rules{{Verb: Read}}},
		{"spiffe://prod/ci/deploy", Rules{{Verb: Lock, Namespace: "jobs"}}},
	}}
	if c := p.CallerNamed("spiffe://prod/ci/deploy"); !c.May(Need{Lock, "jobs", "x"}) || !c.May(Need{Read, "other", "x"}) {
		t.Errorf("the caller has %v", c.Rules)
	}
	for _, name := range []string{Anyone, "", "spiffe://prod/other"} {
		if c := p.CallerNamed(name); len(c.Rules) > 0 {
			t.Errorf("%q has %v", name, c.Rules)
		}
	}
	var none Policy
	if c := none.CallerNamed(Anyone); c.MaySome(Read, "") {
		t.Error("the zero policy allows something")
	}
}
