package sharding

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"lockd/internal/testing/soak"
	"lockd/lease"
	"lockd/lease/leasepb"
)

var testToday = time.Date(2027, 3, 4, 5, 6, 7, 0, time.UTC)

func mustClockCounter(t *testing.T, now time.Time) uint64 {
	t.Helper()
	counter, err := clockCounter(now)
	if err != nil {
		t.Fatal(err)
	}
	return counter
}

func TestRestoredCounter(t *testing.T) {
	clock := mustClockCounter(t, testToday)
	past, future := time.Unix(0, 0), testToday.AddDate(500, 0, 0)
	for _, c := range []struct {
		name         string
		now, takenAt time.Time
		known        uint64
		lastToken    *uint64
		want         uint64
		refusal      string
	}{
		{name: "a right clock", now: testToday, known: clock - 1, want: clock},
		{name: "a little skew", now: testToday, takenAt: testToday.Add(time.Second), want: clock},
		{name: "a backup with a wrong date", now: testToday, takenAt: past, want: clock},
		{name: "before the backup", now: testToday, takenAt: testToday.Add(time.Hour), refusal: "backup was taken"},
		{name: "behind the tokens", now: testToday, known: clock, refusal: "ahead of that time"},
		{name: "1970", now: past, refusal: "1970-01-01"},
		{name: "2059", now: time.Date(2059, 1, 1, 0, 0, 0, 0, time.UTC), refusal: "2059-01-01"},
		{name: "centuries ahead", now: future, refusal: "2527"},
		{name: "an old last token", now: testToday, lastToken: new(uint64(7)), want: clock},
		{name: "a last token ahead", now: testToday, lastToken: new(2 * clock), want: 2*clock + 1<<40},
		{name: "data above the last token", now: past, known: 9, lastToken: new(uint64(7)), want: 9 + 1<<40},
		{name: "a last token instead of the clock", now: future, lastToken: new(uint64(7)), want: 7 + 1<<40},
		{name: "a last token near 2^53", now: testToday, lastToken: new(uint64(1<<53 - 1)), refusal: "2^53"},
		{name: "no overflow", now: testToday, lastToken: new(uint64(math.MaxUint64)), refusal: "2^53"},
	} {
		source := counterSource{now: c.now, lastToken: c.lastToken}
		got, err := source.restoredCounter(c.known, c.takenAt)
		if got != c.want || (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("%s: %d, %v", c.name, got, err)
		}
		if until := source.aheadUntil(got); err == nil && until.IsZero() != (got == clock) {
			t.Errorf("%s: ahead of the clock until %v", c.name, until)
		} else if err == nil && !until.IsZero() && mustClockCounter(t, until) <= got {
			t.Errorf("%s: still ahead of the clock at %v", c.name, until)
		}
	}
	if last := mustClockCounter(t, time.Date(2058, 1, 1, 0, 0, 0, 0, time.UTC)); last >= 1<<53 {
		t.Errorf("%d is not exact in JSON", last)
	}
}

func TestResetCounterWithAWrongClock(t *testing.T) {
	ahead := mustClockCounter(t, testToday.Add(time.Hour))
	if got, err := resetCounter(testToday, ahead); err != nil || got != ahead+1<<40 {
		t.Errorf("behind the tokens: %d, %v", got, err)
	}
	for _, now := range []time.Time{time.Unix(0, 0), testToday.AddDate(50, 0, 0)} {
		if got, err := resetCounter(now, 5); err == nil {
			t.Errorf("%v: %d", now, got)
		}
	}
}

// S2: every token of a lock is greater than all before, over random backups, restores and resets, some of them only
// microseconds apart. The history begins under an earlier release, whose own tokens may go back (R16).
func TestS2TokensGrowOverRestoresAndResets(t *testing.T) {
	runs := soak.Size[uint64](100, 1_000)
	if testing.Short() {
		runs = 5
	}
	for i := range runs {
		seed := soak.Seed(0) + i
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			h := &tokenHistory{t: t, random: rand.New(rand.NewPCG(seed, 0)), now: testToday}
			for i := range h.groups {
				h.claim(i, 0)
			}
			h.backUp()
			h.isOldRelease = true
			for range h.random.IntN(30) {
				h.step()
			}
			h.isOldRelease = false
			h.restore(h.backups[h.random.IntN(len(h.backups))])
			for range 40 {
				h.step()
			}
		})
	}
}

// tokenHistory is a succession of clusters with two groups each.
type tokenHistory struct {
	t            *testing.T
	random       *rand.Rand
	now          time.Time
	isOldRelease bool
	groups       [2]*lease.State
	backups      [][]byte
	directories  [][2][]byte // encoded groups
	lastTokens   [8]uint64   // the greatest of each lock
}

func halfOfHashes(group int) []*leasepb.HashRange {
	first := uint64(group) << 63
	return []*leasepb.HashRange{{First: first, Last: first + math.MaxInt64}}
}

func orFail[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

func (h *tokenHistory) step() {
	pauses := []time.Duration{10 * time.Microsecond, time.Millisecond, time.Second, time.Hour, 1000 * time.Hour}
	h.now = h.now.Add(pauses[h.random.IntN(1+h.random.IntN(len(pauses)))])
	switch h.random.IntN(4) {
	case 0:
		h.backUp()
	case 1:
		h.restore(h.backups[h.random.IntN(len(h.backups))])
	case 2:
		h.restoreDirectory(h.directories[h.random.IntN(len(h.directories))])
	case 3:
		h.reset(h.random.IntN(len(h.groups)))
	}
	for range h.random.IntN(10) {
		h.grant(h.random.IntN(len(h.lastTokens)))
	}
}

func (h *tokenHistory) apply(group *lease.State, cmd *leasepb.Command) *leasepb.Result {
	result := group.Apply(1, 1, cmd).Result
	return orFail(result, lease.ResultError(result))(h.t)
}

func (h *tokenHistory) claim(group int, counter uint64) {
	h.groups[group] = lease.New()
	h.apply(h.groups[group], &leasepb.Command{Op: &leasepb.Command_ClaimInitialRanges{
		ClaimInitialRanges: &leasepb.ClaimInitialRanges{Ranges: halfOfHashes(group), Counter: counter},
	}})
}

// grant acquires and releases a lock, a million times a second.
func (h *tokenHistory) grant(lock int) {
	h.now = h.now.Add(time.Microsecond)
	namespace := fmt.Sprint("namespace", lock)
	id := lease.NewID(namespace, [12]byte{})
	group := h.groups[id.HomeHash()>>63]
	token := h.apply(group, &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{
		Lease: id[:], OneShot: &leasepb.NewLease{TtlMs: 1000},
		Locks: []*leasepb.LockRequest{{Namespace: namespace, Lock: "x", Permits: 1}},
	}}}).Grants[0].Token
	if !h.isOldRelease && (token <= h.lastTokens[lock] || token >= 1<<53) {
		h.t.Fatalf("token %d after %d", token, h.lastTokens[lock])
	}
	h.lastTokens[lock] = max(h.lastTokens[lock], token)
	h.apply(group, &leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: id[:]}}})
}

func (h *tokenHistory) encode(snapshot *lease.Snapshot) []byte {
	var b bytes.Buffer
	err := snapshot.Encode(&b)
	return orFail(b.Bytes(), err)(h.t)
}

// backUp keeps the current state as a backup, and as the data directory of a node that stops now.
func (h *tokenHistory) backUp() {
	var b bytes.Buffer
	archive := zip.NewWriter(&b)
	write := func(name string, data []byte) {
		orFail(orFail(archive.CreateHeader(&zip.FileHeader{Name: name}))(h.t).Write(data))(h.t)
	}
	manifest := backupManifest{ArchiveFormat: backupFormat, TakenAt: h.now, Groups: []uint64{0, 1}}
	write(manifestName, orFail(json.Marshal(manifest))(h.t))
	var directory [2][]byte
	for i, g := range h.groups {
		directory[i] = h.encode(g.Snapshot())
		write(groupEntryName(uint64(i)), directory[i])
	}
	if err := archive.Close(); err != nil {
		h.t.Fatal(err)
	}
	h.backups, h.directories = append(h.backups, b.Bytes()), append(h.directories, directory)
}

// oldCounter is the counter that formats 4 and 5 choose.
func (h *tokenHistory) oldCounter(known uint64) uint64 {
	return max(known+1<<40, uint64(h.now.Sub(counterEpoch)/time.Second)<<23)
}

func (h *tokenHistory) restore(backup []byte) {
	if h.isOldRelease {
		h.restoreDirectory(h.directories[len(h.directories)-1]) // a chain gets furthest ahead
		return
	}
	_, all, err := readBackup(h.t.Context(), bytes.NewReader(backup), int64(len(backup)),
		counterSource{now: h.now}, RestoreOptions{})
	h.serve(orFail(all, err)(h.t))
}

// restoreDirectory may lack a group.
func (h *tokenHistory) restoreDirectory(directory [2][]byte) {
	var states []*lease.State
	for _, encoded := range directory[h.random.IntN(2):] {
		states = append(states, orFail(lease.DecodeSnapshot(bytes.NewReader(encoded)))(h.t))
	}
	counter := h.oldCounter(greatestCounter(states))
	if !h.isOldRelease {
		counter = orFail(counterSource{now: h.now}.restoredCounter(greatestCounter(states), time.Time{}))(h.t)
	}
	h.serve(orFail(lease.CombineSurvivors(states, counter))(h.t).State)
}

func (h *tokenHistory) serve(all *lease.State) {
	h.now = h.now.Add(time.Microsecond)
	for i := range h.groups {
		encoded := h.encode(orFail(all.SplitOff(halfOfHashes(i)))(h.t))
		h.groups[i] = orFail(lease.DecodeSnapshot(bytes.NewReader(encoded)))(h.t)
	}
}

// reset replaces a group, through a node that may have no replica of the other one.
func (h *tokenHistory) reset(lost int) {
	known := h.groups[1-lost].Counter() * h.random.Uint64N(2)
	if h.isOldRelease {
		h.claim(lost, h.oldCounter(known))
		return
	}
	h.claim(lost, orFail(resetCounter(h.now, known))(h.t))
}
