package main

import (
	"fmt"
	"regexp"
	"strconv"
	"testing"

	"lockd/internal/testing/manual"
	"lockd/sharding/systemgroup"
)

// documentedLockBytes matches the size of a lock in the manual, which a test of package lease checks.
var documentedLockBytes = regexp.MustCompile(`A lock with a lease of its own counts (\d+) bytes`)

func TestGeneratedCapacityTable(t *testing.T) {
	const (
		nameBytes       = 120 // a lock's name, its owners and the caller's name
		placesPerWaiter = 3   // the overlapping requests of a long wait
		recordsPerLock  = 2   // the lock and its lease
	)
	match := documentedLockBytes.FindStringSubmatch(manual.Read(t, "docs/capacity.md"))
	if match == nil {
		t.Fatal("the manual does not give the size of a lock")
	}
	recordBytes, err := strconv.ParseInt(match[1], 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	c := defaultConfig()
	rows := [][]string{{
		"memory of a node", "open files", "held locks", "of these, in one namespace", "in one that can move",
		"connected holders", "waiters",
	}}
	for _, memory := range []int64{256 << 20, 1 << 30, 4 << 30, 16 << 30} {
		conns := c.maxClientConns(memory, divideFileLimit(assumedMaxFiles))
		files := 1024
		for divideFileLimit(files).clientConns < conns {
			files *= 2
		}
		groupLocks := defaultMaxGroupBytes(memory) / (recordBytes + nameBytes)
		size := fmt.Sprint(memory>>30, " GiB")
		if memory < 1<<30 {
			size = fmt.Sprint(memory>>20, " MiB")
		}
		rows = append(rows, []string{
			size, withCommas(int64(files)), roughly(groupLocks * int64(c.Cluster.GroupCount)), roughly(groupLocks),
			roughly(min(groupLocks, systemgroup.MaxMovedRecords/recordsPerLock)),
			roughly(int64(conns)), roughly(int64(c.callerQuotas(conns).AllWaits / placesPerWaiter)),
		})
	}
	manual.Generated(t, "docs/capacity.md", "capacity", manual.Table(rows...))
}

// roughly rounds down to two significant digits.
func roughly(n int64) string {
	unit := int64(1)
	for n/unit >= 100 {
		unit *= 10
	}
	return withCommas(n / unit * unit)
}

func withCommas(n int64) string {
	if n < 1000 {
		return fmt.Sprint(n)
	}
	return fmt.Sprintf("%s,%03d", withCommas(n/1000), n%1000)
}
