package access

import (
	"strings"
	"testing"
	"time"

	"lockd/internal/redact"
)

var declaredSecret = "lockd_" + strings.Repeat("aZ09", 8)

func TestDeclaredSecrets(t *testing.T) {
	stored, _, _ := NewToken([TokenRandomBytes]byte{1})
	for text, want := range map[string]string{
		declaredSecret:                         "",
		"lockd_" + strings.Repeat("f", 256):    "",
		"lockd_" + strings.Repeat("f", 257):    "not 257",
		declaredSecret[:len(declaredSecret)-1]: "not 31",
		declaredSecret[len("lockd_"):]:         "must begin with lockd_",
		declaredSecret + "+/=":                 "only A-Z",
		declaredSecret + "é":                   "only A-Z",
		declaredSecret + "\n" + declaredSecret: "on one line",
		stored:                                 "works without being declared",
		"":                                     "is empty",
	} {
		id, _, err := ParseDeclaredSecret(text)
		if want != "" {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%q: %v, want %q", text, err, want)
			}
			continue
		}
		if err != nil || len(id) != TokenIDLength || FindTokenID(`"`+text+"\"\r\n") != id {
			t.Errorf("%q: the id %q, %v", text, id, err)
		}
		if shown := redact.Secrets(text); shown != "(secret)" {
			t.Errorf("a log would show %q", shown)
		}
	}
}

func testDeclaration() *Declaration {
	id, hash, _ := ParseDeclaredSecret(declaredSecret)
	return &Declaration{
		Issuers: []Issuer{{Name: "k8s", InCluster: true}},
		Grants:  []Grant{{Name: "new", Rules: Rules{{Verb: Read}}}},
		Tokens:  []Token{{ID: id, Hash: hash, Name: "ci", Rules: Rules{{Verb: Metrics}}, ExpiresAt: Never}},
	}
}

func TestDeclarationReplacesGrantsAndAddsTokens(t *testing.T) {
	storedSecret, id, hash := NewToken([TokenRandomBytes]byte{0xff})
	stored := &Policy{
		Issuers: []Issuer{{Name: "github"}},
		Grants:  []Grant{{Name: "old", Rules: Rules{{Verb: Read}}}},
		Tokens:  []Token{{ID: id, Hash: hash, Name: "ci", Rules: Rules{{Verb: Lock}}, ExpiresAt: Never}},
	}
	p := stored.WithDeclaration(testDeclaration())
	if len(p.CallerNamed("old").Rules) != 0 || len(p.CallerNamed("new").Rules) != 1 || p.FindIssuer("github") != nil {
		t.Errorf("the stored issuers and grants are not replaced: %+v", p)
	}
	for secret, verb := range map[string]Verb{storedSecret: Lock, declaredSecret: Metrics} {
		c, ok := p.CallerWithToken(secret, time.Now())
		if !ok || c.Scope() != "ci" || len(c.Rules) != 1 || c.Rules[0].Verb != verb {
			t.Errorf("the token with %s gives %+v, %v", verb, c, ok)
		}
	}
	if _, ok := p.CallerWithToken(declaredSecret+"a", time.Now()); ok {
		t.Error("another secret is accepted")
	}
	if _, ok := stored.CallerWithToken(declaredSecret, time.Now()); ok {
		t.Error("the stored policy has changed")
	}
}

func TestDigestCoversWhatAdmitsCallers(t *testing.T) {
	const released = 219365859561618 // nodes of different releases compare it
	if got := testDeclaration().Digest(); got != released {
		t.Fatalf("the digest is %d, want %d", got, released)
	}
	for name, change := range map[string]func(*Declaration){
		"audience": func(d *Declaration) { d.Issuers[0].Audience = "a" },
		"CA":       func(d *Declaration) { d.Issuers[0].CA = []byte("a") },
		"grant":    func(d *Declaration) { d.Grants[0].Rules[0].Namespace = "a" },
		"rule":     func(d *Declaration) { d.Tokens[0].Rules[0].Verb = Admin },
		"secret":   func(d *Declaration) { d.Tokens[0].Hash[9]++ },
	} {
		d := testDeclaration()
		if change(d); d.Digest() == released {
			t.Errorf("another %s has the same digest", name)
		}
	}
	d := testDeclaration()
	if d.Path, d.Fault, d.Warnings = "a", "b", []string{"c"}; d.Digest() != released {
		t.Error("the digest depends on more than the entries")
	}
}
