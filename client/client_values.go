package client

import (
	"bytes"
	"errors"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"lockd/internal/redact"
)

// Tokens, leases and addresses pass through editors, shells and env files, which add quotes, line ends and byte
// order marks. The errors of this file never show a value, because a malformed one may still contain a secret.

const byteOrderMark = '\ufeff'

// readTextFile returns a file of UTF-8 without the white space and the byte order mark around its text.
func readTextFile(path string) ([]byte, error) {
	raw, err := os.ReadFile(path)
	if failed, ok := errors.AsType[*os.PathError](err); ok {
		failed.Path = redact.Secrets(path) // it may be the secret itself
	}
	return bytes.TrimFunc(raw, isSpace), err
}

func isSpace(r rune) bool { return r == byteOrderMark || unicode.IsSpace(r) }

func trimSpace(text string) string { return strings.TrimFunc(text, isSpace) }

// unquote removes white space and one pair of quotes around a text. It leaves a list of quoted items as it is.
func unquote(text string) string {
	text = trimSpace(text)
	if len(text) >= 2 && (text[0] == '"' || text[0] == '\'') && strings.IndexByte(text[1:], text[0]) == len(text)-2 {
		return trimSpace(text[1 : len(text)-1])
	}
	return text
}

func isSwitchedOn(variable string) bool {
	value := strings.ToLower(unquote(os.Getenv(variable)))
	return slices.Contains([]string{"1", "true", "yes", "on"}, value)
}

// cleanSecret is unquote for a secret, which may have been copied together with the scheme of its header.
func cleanSecret(text string) string {
	const scheme = "Bearer "
	text = unquote(text)
	if len(text) > len(scheme) && strings.EqualFold(text[:len(scheme)], scheme) {
		return unquote(text[len(scheme):])
	}
	return text
}

// parseToken accepts tokens of any issuer, because a proxy may check them.
func parseToken(text string) (string, error) {
	token := cleanSecret(text)
	isForeign := func(r rune) bool { return r <= ' ' || r > '~' || r == '"' || r == '\'' }
	if token == "" || strings.ContainsFunc(token, isForeign) {
		return "", errors.New(`it is malformed: expected one word that begins with "lockd_", or a JWT`)
	}
	return token, nil
}

var leasePattern = regexp.MustCompile(`^[0-9A-Za-z][\w.-]*$`)

// ParseLease returns the secret of a lease from a variable or a file, without a byte order mark, white space, quotes
// and "Bearer ". The error does not show the text.
func ParseLease(text string) (string, error) {
	lease := cleanSecret(text)
	if !leasePattern.MatchString(lease) || strings.HasPrefix(lease, tokenPrefix) || jwtPattern.MatchString(lease) {
		return "", errors.New("the lease is malformed: expected the one word that lockd acquire prints")
	}
	return lease, nil
}

// ParseAddrs returns the addresses in a list such as LOCKD_ADDR, for New. Commas or line ends separate them. It
// removes a byte order mark, white space and quotes. The error does not show the list, which may have a password.
func ParseAddrs(list string) ([]string, error) { return cleanAddrs(splitAddrs(list)) }

func splitAddrs(list string) []string {
	return strings.FieldsFunc(unquote(list), func(r rune) bool { return r == ',' || r == '\n' })
}

// cleanAddrs leaves out empty addresses, and checks the others.
func cleanAddrs(texts []string) ([]string, error) {
	var addrs []string
	for i, text := range texts {
		addr := unquote(text)
		if addr == "" {
			continue
		}
		if !isAddr(addr) {
			return nil, fmt.Errorf("address %d is malformed: expected host:port or "+
				"http[s]://[user:password@]host[:port][/path], with the password percent-encoded", i+1)
		}
		addrs = append(addrs, addr)
	}
	return addrs, nil
}

func isAddr(addr string) bool {
	u, err := url.Parse(baseURL(addr))
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
		return false
	}
	// A password with an unescaped "/", "?" or "#" would pass for a port and a path, and appear in errors.
	if strings.ContainsAny(addr, "?#") || strings.Contains(u.Path, "@") {
		return false
	}
	return !strings.ContainsAny(u.Host, `"'`) && !strings.HasSuffix(u.Host, ":") && !secretPattern.MatchString(u.Host)
}

// secretPattern matches whole access tokens, invitations, leases and JWTs. It is stricter than redact.Secrets, because
// a false match would refuse a valid host name.
var secretPattern = regexp.MustCompile(
	`lockdj?_[0-9a-v]+_[0-9a-v]{16,}|lockd_[0-9A-Za-z]{32,}|[0-9a-v]{32}\.[\w-]{22}\b|eyJ[\w-]{8,}\.e[wy][\w.-]+`)
