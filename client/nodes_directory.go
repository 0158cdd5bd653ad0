package client

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
)

// directoryVariable names a directory whose files stand for LOCKD_ADDR, LOCKD_CACERT and LOCKD_TOKEN_FILE.
const directoryVariable = "LOCKD_CLIENT_DIR"

// commentPattern matches a comment in a file of addresses. A "#" inside an address is left for ParseAddrs to refuse.
var commentPattern = regexp.MustCompile(`(?m)(^|\s)#.*`)

// DirectoryFromEnvironment returns the directory in LOCKD_CLIENT_DIR, without white space and quotes, or "".
func DirectoryFromEnvironment() string { return unquote(os.Getenv(directoryVariable)) }

// AddrsFromEnvironment returns the addresses in LOCKD_ADDR, or else those in the file "addresses" of LOCKD_CLIENT_DIR.
// It returns none only if neither variable is set: a directory without addresses is an error. So is a directory that
// has none of the addresses that an outer "lockd run" has put into LOCKD_ADDR.
func AddrsFromEnvironment() ([]string, error) {
	addrs, _, err := findAddrs()
	return addrs, err
}

// findAddrs is AddrsFromEnvironment, and also returns the file that has the addresses, or "".
func findAddrs() (addrs []string, path string, err error) {
	if addrs, err = ParseAddrs(os.Getenv("LOCKD_ADDR")); err != nil {
		return nil, "", fmt.Errorf("LOCKD_ADDR: %w", err)
	}
	if err := checkOuterAddrs(addrs); err != nil {
		return nil, "", err
	}
	dir := DirectoryFromEnvironment()
	if len(addrs) > 0 || dir == "" {
		return addrs, "", nil
	}
	if addrs, err = readAddrs(filepath.Join(dir, "addresses")); err != nil {
		return nil, "", fmt.Errorf("%s: %w", directoryVariable, err)
	}
	return addrs, directoryFile("addresses"), nil
}

func readAddrs(path string) ([]string, error) {
	text, err := readTextFile(path)
	if err != nil {
		return nil, err
	}
	addrs, err := ParseAddrs(commentPattern.ReplaceAllString(string(text), ""))
	if err != nil {
		return nil, fmt.Errorf("%s (read as UTF-8): %w", path, err)
	}
	if len(addrs) == 0 {
		return nil, fmt.Errorf("%s has no address", path)
	}
	return addrs, nil
}

// directoryFile returns the path of an optional file in LOCKD_CLIENT_DIR, or "" if the file is certainly absent. If the
// directory is missing or closed to this user, it returns the path, so that reading the file reports the problem.
func directoryFile(name string) string {
	dir := DirectoryFromEnvironment()
	if dir == "" {
		return ""
	}
	path := filepath.Join(dir, name)
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		if _, err := os.Stat(dir); err == nil {
			return ""
		}
	}
	// The file is read again later, perhaps from another working directory. Links stay unresolved, because Kubernetes
	// updates a Secret by replacing one.
	if absolute, err := filepath.Abs(path); err == nil {
		return absolute
	}
	return path
}

// variableOf returns the variable to blame for a file: LOCKD_CLIENT_DIR if the path is the directory's file with
// this name, and the file's own variable does not name it too.
func variableOf(path, name, ownVariable string) string {
	if path == directoryFile(name) && path != os.Getenv(ownVariable) {
		return directoryVariable
	}
	return ownVariable
}

// tokenFile returns the file that has the access token, or "". The directory's file is only a default, so it gives way
// to an AccessToken that the program has set.
func (c *Client) tokenFile() string {
	if c.Credentials.AccessToken != "" && c.Credentials.AccessTokenFile == c.directoryTokenFile {
		return ""
	}
	return c.Credentials.AccessTokenFile
}
