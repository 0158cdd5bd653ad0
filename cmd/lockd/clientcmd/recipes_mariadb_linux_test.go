//go:build tools

package clientcmd_test

import (
	"regexp"
	"syscall"
	"testing"

	"lockd/internal/testing/manual"
)

// startMariaDB starts a server with an empty database "shop", and returns the path of its socket.
func (h *recipeHost) startMariaDB() (socket string) {
	h.t.Helper()
	data, user := h.newServerDirectory()
	socket = data + "/socket"
	server := h.command("/usr/sbin/mariadbd", "--no-defaults", "--datadir="+data, "--tmpdir="+data, "--socket="+socket,
		"--skip-networking", "--skip-grant-tables", "--innodb-log-file-size=4M")
	server.Dir, server.SysProcAttr = data, &syscall.SysProcAttr{Credential: user}
	h.startServer(server, syscall.SIGKILL)
	h.awaitSuccess("mariadb --no-defaults -S " + socket + " -e 'CREATE DATABASE shop'")
	return socket
}

// fencedSaves runs the manual's statements for several holders, and prints which of their writes were accepted.
const fencedSaves = `#!/usr/bin/python3
import re, sys
import pymysql
from pymysql.constants import CLIENT

socket, options = sys.argv[1:]
db = eval(f"pymysql.connect(unix_socket=socket, database='shop', autocommit=True, {options})").cursor()
db.execute("CREATE OR REPLACE TABLE report (id INT PRIMARY KEY, body TEXT)")
db.execute("INSERT INTO report VALUES (7, 'old')")
db.execute(open("alter.sql").read())
steps = re.sub(r"\$(\d)", r"%(\1)s", open("steps.sql").read()).strip().splitlines()
for token, body in (5, "new"), (6, "new"), (6, "newer"), (5, "late"):
    is_saved = all(db.execute(step, {"1": 7, "2": token, "3": body}) for step in steps)
    print("saved" if is_saved else "refused", end=" ")
`

// The second holder saves an unchanged text, and then claims the row again. Only the last write is late.
func TestSQLRecipeInMariaDB(t *testing.T) {
	h := newRecipeHost(t)
	blocks := blockTexts(t, 2, manual.Blocks(t, "docs/fencing.md", "In an SQL database"))
	option := regexp.MustCompile("`([^`]+)` in PyMySQL").FindStringSubmatch(manual.Read(t, "docs/fencing.md"))
	if option == nil {
		t.Fatal("the page names no option for PyMySQL")
	}
	h.writeFile("alter.sql", blocks[0])
	h.writeFile("steps.sql", blocks[1])
	h.writeFile("save", fencedSaves)
	socket := h.startMariaDB()
	for options, want := range map[string]string{
		option[1]: "saved saved saved refused ",
		"":        "saved refused refused refused ",
	} {
		if got := h.run(0, "./save "+socket+" '"+options+"'"); got != want {
			t.Errorf("with the options %q, the writes are %q, want %q", options, got, want)
		}
	}
}
