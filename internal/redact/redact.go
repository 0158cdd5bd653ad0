// Package redact hides secrets in text that is about to be logged or shown. Users send secrets in the wrong place, so
// any text that quotes their input may contain one. The Go client imports this package, so it needs only the standard
// library.
package redact

import "regexp"

// secretKinds has one row for each kind of secret. A pattern also matches a secret that was cut short, and assumes
// nothing about the text before it, which may end in an escape such as %20.
var secretKinds = []struct {
	pattern     *regexp.Regexp
	replacement string
}{
	// A JWT. Its first two parts are JSON objects, whose first bytes, such as `{"`, have only a few encodings.
	{regexp.MustCompile(`e(?:y[JA]|w[ok0])[\w-]{8,}\.e(?:y[JA]|w[ok0])[\w-]+(?:\.[\w-]*)?`), "(secret)"},
	// An access token or an invitation.
	{regexp.MustCompile(`lockdj?_[0-9a-v]*_[0-9a-v]+`), "(secret)"},
	// A declared token, whose secret has at least 32 characters. No word of lockd's own has 16 after the prefix.
	{regexp.MustCompile(`lockd_[0-9A-Za-z]{16,}`), "(secret)"},
	// The secret of a lease. Its id is public, and stays.
	{regexp.MustCompile(`([0-9a-v]{32})\.[\w-]{16,}`), "$1.(secret)"},
	// The password in a URL.
	{regexp.MustCompile(`(://[^\s:/@]*):\S*@`), "$1:(secret)@"},
}

// Secrets replaces access tokens, invitations, JWTs, the secrets of leases and the passwords in URLs with "(secret)".
// A match can span quotes, so apply it to each string of a JSON document, and not to the encoded document.
func Secrets(text string) string {
	for _, kind := range secretKinds {
		text = kind.pattern.ReplaceAllString(text, kind.replacement)
	}
	return text
}
