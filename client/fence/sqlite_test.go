//go:build tools

package fence_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// sqliteFile is a database that the program sqlite3 reads and writes. A driver in Go would
// be a module that every user of this module gets.
type sqliteFile string

// ExecContext implements driver.ExecerContext.
func (f sqliteFile) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	var script strings.Builder
	script.WriteString(".bail on\n.parameter init\n")
	for _, arg := range args {
		fmt.Fprintf(&script, ".parameter set $%d \"'%v'\"\n", arg.Ordinal, arg.Value)
	}
	script.WriteString(query + ";\nSELECT changes();\n")
	sqlite := exec.CommandContext(ctx, "sqlite3", string(f))
	sqlite.Stdin = strings.NewReader(script.String())
	output, err := sqlite.CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, output)
	}
	rows, err := strconv.Atoi(strings.TrimSpace(string(output)))
	return driver.RowsAffected(rows), err
}

// sqliteFile is its own connector, driver and connection.

func (f sqliteFile) Connect(context.Context) (driver.Conn, error) { return f, nil }
func (f sqliteFile) Driver() driver.Driver                        { return f }
func (f sqliteFile) Open(string) (driver.Conn, error)             { return f, nil }
func (f sqliteFile) Prepare(string) (driver.Stmt, error)          { return nil, errors.ErrUnsupported }
func (f sqliteFile) Begin() (driver.Tx, error)                    { return nil, errors.ErrUnsupported }
func (f sqliteFile) Close() error                                 { return nil }

func TestStoreInADatabase(t *testing.T) {
	db := sql.OpenDB(sqliteFile(filepath.Join(t.TempDir(), "tokens.db")))
	defer db.Close()
	if _, err := db.Exec("CREATE TABLE fence (name TEXT PRIMARY KEY, token BIGINT NOT NULL)"); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		lock     string
		token    uint64
		accepted bool
	}{{"jobs/a", 9, true}, {"jobs/a", 10, true}, {"jobs/a", 10, true}, {"jobs/a", 9, false}, {"jobs/b", 9, true}, {"jobs/a", 10, true}} {
		accepted, err := tokenTable{db}.Advance(t.Context(), step.lock, step.token)
		if err != nil || accepted != step.accepted {
			t.Fatalf("%+v: accepted %v, %v", step, accepted, err)
		}
	}
}
