package httpapi

import (
	"cmp"
	"regexp"
	"strings"

	"lockd/internal/access"
)

// These checks refuse new rules and grants that no request could match. They are not a part of access.ParseRule,
// because stored rules must still load, and old log entries must replay.

// checkRuleNames returns an error if no namespace or no lock can have a name that a rule covers.
func checkRuleNames(rule access.Rule) error {
	return cmp.Or(
		checkPattern("its namespace", rule.Namespace, checkNamespace),
		checkPattern("its lock", rule.LockName, checkLockName))
}

// checkPattern returns an error if check accepts no name that the pattern matches. An empty pattern matches all names.
func checkPattern(field, pattern string, check func(field, name string) error) error {
	prefix, isPrefix := strings.CutSuffix(pattern, "*")
	if prefix == "" || isPrefix && check(field, prefix+"x") == nil { // "." is no name, but can begin one
		return nil
	}
	return check(field, prefix)
}

// certificateNamePattern matches the DNS names and URIs of certificates, and their beginnings. Certificates have only
// ASCII there, and package url writes a scheme in lower case.
var certificateNamePattern = regexp.MustCompile(`^([A-Za-z0-9._-]+|[a-z][a-z0-9+.-]*(:[!-~]*)?)$`)

// checkGrantName returns an error if no caller can have a name that the grant matches, or if any stranger can.
func checkGrantName(p *access.Policy, name string) error {
	issuer := p.IssuerOf(name)
	switch {
	case issuer != nil && name == issuer.Name+":":
		return invalidFieldf("name", "can never match: add the value of the claim %q after the colon", issuer.NameClaim)
	case issuer != nil && coversStrangers(issuer, name):
		return refusePatternForStrangers(issuer)
	case issuer == nil && !certificateNamePattern.MatchString(strings.TrimSuffix(name, "*")):
		return invalidField("name", "can never match: it must be the URI or DNS name of a client certificate, "+
			"ISSUER:CLAIM for an issuer that has been added, or anyone")
	}
	return nil
}
