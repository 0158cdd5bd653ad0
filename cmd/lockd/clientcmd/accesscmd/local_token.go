package accesscmd

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"

	"lockd/cmd/lockd/clientcmd/connect"
	"lockd/cmd/lockd/datadir"
	"lockd/internal/access"
)

// fileHasToken reports whether this user can read a file, and it has the token with an id.
func fileHasToken(path string, id access.TokenID) bool {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() { // reading a pipe again could block
		return false
	}
	text, err := os.ReadFile(path)
	return err == nil && access.FindTokenID(string(text)) == id
}

// dataDirWithToken returns the data directory of a local node whose admin token has an id, or "".
func (c *accessCall) dataDirWithToken(id access.TokenID) string {
	found, _ := connect.FindDataDir()
	dirs := []string{cmp.Or(c.DataDir, found)}
	if file := c.Nodes.Credentials.AccessTokenFile; file != "" {
		// The socket tells a data directory from a directory with a copy of the token.
		if _, err := os.Stat(filepath.Join(filepath.Dir(file), datadir.AdminSocket)); err == nil {
			dirs = append(dirs, filepath.Dir(file))
		}
	}
	for _, dir := range dirs {
		if fileHasToken(filepath.Join(dir, datadir.AdminToken), id) {
			return dir
		}
	}
	return ""
}

// replaceLocalToken stores the successor of a local node's admin token, so that commands on this machine keep working
// when the old one expires. Other files belong to the user, who gets a reminder.
func (c *accessCall) replaceLocalToken(old access.TokenID, successor string) error {
	if dir := c.dataDirWithToken(old); dir != "" {
		path := filepath.Join(dir, datadir.AdminToken)
		if err := datadir.WriteAdminToken(dir, successor); err != nil {
			return fmt.Errorf("the token is rotated, but %s still has the old one: %w; "+
				"store the new one there, or use \"lockd access recover\"", path, err)
		}
		fmt.Fprintf(c.Stderr, "%s has the new token\n", path)
	}
	file := c.Nodes.Credentials.AccessTokenFile
	isSaved := c.saveDir != "" && isSameFile(file, filepath.Join(c.saveDir, connect.TokenFileName))
	if fileHasToken(file, old) && !isSaved {
		fmt.Fprintf(c.Stderr, "%s still has the old token: store the new one there\n", file)
	}
	return nil
}

func isSameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}
