//go:build (curl && slow) || (promtool && chaos)

package e2e

import "strings"

// unsecuredCurlJob changes the manual's job in curl as its page says for a cluster without access control. Its work
// does nothing.
func unsecuredCurlJob(script string, nodeURLs []string) string {
	return strings.NewReplacer(
		`$(grep -v '^#' "$dir/addresses")`, "'"+strings.Join(nodeURLs, " ")+"'",
		`echo "Authorization: Bearer $(cat "$dir/token")"`, "",
		`--cacert "$dir/ca.pem"`, "",
		"/usr/local/bin/report", "true",
	).Replace(script)
}
