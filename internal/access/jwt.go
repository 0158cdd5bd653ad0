package access

import "strings"

// IsJWT reports whether a text begins like a JWT, whole or not.
func IsJWT(text string) bool {
	return (strings.HasPrefix(text, "ey") || strings.HasPrefix(text, "ew")) && strings.Contains(text, ".")
}
