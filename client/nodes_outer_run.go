package client

import (
	"fmt"
	"os"
	"slices"
	"strings"
)

// lockd run gives its command LOCKD_ADDR and LOCKD_TOKEN_FILE, and empties LOCKD_CLIENT_DIR. If the command names a
// directory of its own, those variables would silently override it, and the command would lock in the wrong cluster.
// That is an error. Variables that the user has set still win over the directory.

// isFromOuterRun reports whether a variable has the value that lockd run has set. That run keeps a copy.
func isFromOuterRun(variable, copyVariable string) bool {
	value := os.Getenv(variable)
	return value != "" && value == os.Getenv(copyVariable)
}

// isDirectoryOfOuterRun reports whether lockd run has got its lock with the directory's access token. Then both mean
// one cluster, even if the run uses a tunnel, or the directory has got other addresses since.
func isDirectoryOfOuterRun() bool {
	path := directoryFile("token")
	return path != "" && path == os.Getenv("_LOCKD_RUN_TOKEN_FILE")
}

// checkOuterAddrs returns an error if addrs, which are those of LOCKD_ADDR, come from lockd run and override others.
// One common address shows that both lead to one cluster: the file may have followed the nodes since the run began.
func checkOuterAddrs(addrs []string) error {
	path := directoryFile("addresses")
	if path == "" || !isFromOuterRun("LOCKD_ADDR", "_LOCKD_RUN_ADDR") || isDirectoryOfOuterRun() {
		return nil
	}
	own, err := readAddrs(path)
	if err != nil {
		return fmt.Errorf("%s: %w", directoryVariable, err)
	}
	outer := withoutSchemes(addrs)
	if !slices.ContainsFunc(withoutSchemes(own), func(node string) bool { return slices.Contains(outer, node) }) {
		return newOverriddenError("other addresses")
	}
	return nil
}

// withoutSchemes leaves out what does not tell one cluster from another, and what lockd run may add.
func withoutSchemes(addrs []string) []string {
	var nodes []string
	for _, addr := range addrs {
		_, node, _ := strings.Cut(baseURL(addr), "://")
		nodes = append(nodes, strings.TrimRight(node, "/"))
	}
	return nodes
}

// checkOuterToken returns an error if LOCKD_TOKEN_FILE comes from lockd run, and overrides another access token.
func checkOuterToken() error {
	path := directoryFile("token")
	if path == "" || !isFromOuterRun("LOCKD_TOKEN_FILE", "_LOCKD_RUN_TOKEN_FILE") {
		return nil
	}
	own, err := readToken(path)
	if err != nil {
		return err
	}
	outer, err := readToken(os.Getenv("LOCKD_TOKEN_FILE"))
	if err != nil {
		return err
	}
	if own != outer {
		return newOverriddenError("another access token")
	}
	return nil
}

func readToken(file string) (string, error) {
	text, err := readTextFile(file)
	if err != nil {
		return "", newTokenFileError(file, err)
	}
	token, err := parseToken(string(text))
	if err != nil {
		return "", newTokenFileError(file, fmt.Errorf("%s (read as UTF-8): %w", file, err))
	}
	return token, nil
}

func newOverriddenError(difference string) error {
	return fmt.Errorf("%s has %s than the outer lockd run, whose variables override it: "+
		"unset LOCKD_ADDR, LOCKD_CACERT and LOCKD_TOKEN_FILE to use the directory", directoryVariable, difference)
}
