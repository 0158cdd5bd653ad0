package access

import "regexp"

var (
	leaseProofPattern = regexp.MustCompile(`\b([0-9a-v]{32})\.[\w-]{16,}`)
	passwordPattern   = regexp.MustCompile(`(://[^\s:/@]*):\S*@`)
)

// HideCredentials is HideSecrets for the errors of the command line, which may quote any argument. It also replaces
// the proofs of leases and the passwords in URLs.
func HideCredentials(text string) string {
	text = leaseProofPattern.ReplaceAllString(HideSecrets(text), "$1.(secret)")
	return passwordPattern.ReplaceAllString(text, "$1:(secret)@")
}
