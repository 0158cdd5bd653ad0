package main

import (
	"fmt"
	"regexp"
	"strconv"
	"testing"
	"time"

	"lockd/internal/testing/manual"
	"lockd/lease"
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
		namespaceLocks := namespaceShare(defaultMaxGroupBytes(memory)) / (recordBytes + nameBytes)
		rows = append(rows, []string{
			formatMemory(memory), withCommas(int64(files)), roughly(namespaceLocks * int64(c.Cluster.GroupCount)), roughly(namespaceLocks),
			roughly(min(namespaceLocks, systemgroup.MaxMovedRecords/recordsPerLock)),
			roughly(int64(conns)), roughly(int64(c.callerQuotas(conns).AllWaits / placesPerWaiter)),
		})
	}
	manual.Generated(t, "docs/capacity.md", "capacity", manual.Table(rows...))
}

func TestGeneratedTurnoverTable(t *testing.T) {
	const (
		// An acquire and its release each leave a key of 172 bytes, plus the lock's name and owner.
		pairBytes       = 2 * (172 + 60)
		maxKeysPerGroup = 1_000_000
		closedLockBytes = 812 // which includes its last run, unless that has long texts
	)
	groups, retention := int64(defaultConfig().Cluster.GroupCount), int64(lease.KeyRetention/time.Second)
	rows := [][]string{{"memory of a node", "pairs a second", "of these, in one namespace", "closed locks"}}
	for _, memory := range []int64{256 << 20, 1 << 30, 4 << 30, 16 << 30} {
		groupBytes, nodeBytes := defaultMaxGroupBytes(memory), defaultConfig().memoryBudget(memory)
		groupPairs := min(groupBytes/pairBytes, maxKeysPerGroup/2) / retention
		nodePairs := min(nodeBytes/7*2/pairBytes/retention, groups*groupPairs)
		closedLocks := namespaceShare(nodeBytes/7*4) / closedLockBytes
		rows = append(rows, []string{formatMemory(memory), roughly(nodePairs), roughly(groupPairs), roughly(closedLocks)})
	}
	manual.Generated(t, "docs/capacity.md", "turnover", manual.Table(rows...))
}

// namespaceShare returns how much of the room of groups can be used if each has one namespace. The rest is kept for
// neighbors.
func namespaceShare(bytes int64) int64 { return bytes * 7 / 8 }

func formatMemory(bytes int64) string {
	if bytes < 1<<30 {
		return fmt.Sprint(bytes>>20, " MiB")
	}
	return fmt.Sprint(bytes>>30, " GiB")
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
