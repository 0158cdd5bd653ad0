package cli

import (
	"cmp"
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"lockd/internal/longlease"
)

// WriteTable writes aligned rows under headings, with a dash for each empty cell.
func WriteTable(out io.Writer, headings string, rows [][]string) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, strings.ReplaceAll(headings, " ", "\t"))
	for _, row := range rows {
		for i := range row {
			row[i] = cmp.Or(SanitizeText(row[i]), "-")
		}
		fmt.Fprintln(w, strings.Join(row, "\t"))
	}
	w.Flush()
}

// WriteSection writes an empty line and a table, if the table has rows.
func WriteSection(out io.Writer, headings string, rows [][]string) {
	if len(rows) > 0 {
		fmt.Fprintln(out)
		WriteTable(out, headings, rows)
	}
}

// WriteMore ends a list that lacks n items.
func WriteMore(out io.Writer, n int) {
	if n > 0 {
		fmt.Fprintf(out, "and %d more\n", n)
	}
}

// FormatNumber returns a number as a cell of a table.
func FormatNumber(n uint64) string { return strconv.FormatUint(n, 10) }

// FormatMillis returns a time of the API for people.
func FormatMillis(n int64) string {
	return longlease.FormatSpan(time.Duration(n) * time.Millisecond)
}

// CountedNoun returns a text such as "1 lock" or "2 locks".
func CountedNoun(n uint64, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}

// ExpiryFormat is the form in which the ends of tokens and invitations are shown.
const ExpiryFormat = "2006-01-02 15:04 MST"
