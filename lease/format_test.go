package lease

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
)

// TestOldFormats: the log and the snapshot that the first version of a format has written
// stay readable, and give the same state as then. Otherwise a replica could not start
// after an upgrade, or would differ from the others.
//
// -update writes the files of the current format if there are none. Existing files are
// never replaced.
func TestOldFormats(t *testing.T) {
	if *update {
		writeFormat(t)
		writeHistoryFormat(t)
	}
	// The newest format is recorded at its release; test/upgrade notices a deleted file.
	logs, err := filepath.Glob("testdata/formats/*.log")
	if err != nil || len(logs) < Format-1 {
		t.Fatalf("found only the logs %v: %v", logs, err)
	}
	for _, path := range logs {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		want, err := os.ReadFile(strings.TrimSuffix(path, ".log") + ".snapshot")
		if err != nil {
			t.Fatal(err)
		}
		replayed := New()
		for i, line := range strings.Fields(string(text)) {
			data, err := base64.StdEncoding.DecodeString(line)
			if err != nil {
				t.Fatal(err)
			}
			cmd, err := DecodeCommand(data)
			if err != nil {
				t.Fatalf("%s, entry %d: %v", path, i+1, err)
			}
			replayed.Apply(uint64(i+1), 1, cmd)
		}
		if !bytes.Equal(encode(t, replayed.Snapshot()), want) {
			t.Errorf("%s: the log gives another state than it did", path)
		}
		restored, err := DecodeSnapshot(bytes.NewReader(want))
		if err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		if !bytes.Equal(encode(t, restored.Snapshot()), want) {
			t.Errorf("%s: the snapshot gives another state than it did", path)
		}
	}
}

// writeFormat writes a log with commands of all kinds, and the resulting state.
func writeFormat(t *testing.T) {
	name := fmt.Sprintf("testdata/formats/%d", Format)
	if _, err := os.Stat(name + ".log"); err == nil {
		return
	}
	s := furnish(t)
	var place uint64
	for _, line := range []string{
		"cancel jobs/x b attempt=1/1",
		"open jobs/closed index=1",
		"forget k1 index=1",
		"finished 1 far k",
		"empty far m decision=1",
		"drop other v expired delay=1s",
		"force jobs/s reason=over",
		"proceed",
		"ttl c ttl=1m promised=2m",
		"lose far/m c token=1 reason=over",
		"lost nowhere delay=1s",
		"idle other v",
		"checkpoint c left=20s",
		// Lock-delays of all modes, a lock that is lost, and a limit that has changed.
		"create l1",
		"acquire other/e1,other/e2,other/s1:shared l1",
		"acquire other/p1:permit:2/4 l1",
		"acquire other/p1:permit:1/5 l2 oneshot resize key=k30",
		"acquire other/p1:permit:3/5 l3 oneshot resize wait=9s attempt=1/30 key=k31",
		"force other/e1 reason=stuck delay=9s",
		"release other/e2 l1 delay=8s",
		"release other/s1 l1 delay=7s",
		"release other/p1 l1 delay=6s",
		"acquire far/x l1 wait=9s attempt=1/31",
		"create l4",
		"acquire other/f1 l4",
		"end l4 forced reason=dead",
		"release jobs/z e",
		// Numbered requests: heard, granted, granted again, waiting and void.
		"create n1 numbered attempt=9/1 try=1",
		"acquire jobs/n n1 numbered attempt=9/2 try=1 heard=1",
		"acquire jobs/n n1 numbered attempt=9/3 try=1",
		"acquire jobs/n n2 oneshot wait=9s numbered attempt=9/4 try=2",
		"cancel jobs/n n3 reason=client numbered attempt=9/5 try=1",
		// Superseding requests: granted, superseded, left and waiting.
		"acquire jobs/d d1 oneshot supersede key=k70",
		"acquire jobs/d d2 oneshot supersede wait=9s numbered attempt=7/1 try=1",
		"acquire jobs/d d3 oneshot supersede wait=9s attempt=7/2 key=k71",
		"cancel jobs/d d3 attempt=7/2",
		"acquire jobs/d d4 oneshot supersede wait=9s attempt=7/3 key=k72 owner=newest",
		// A promise that counts down and extends a lock-delay, and releases in steps.
		"create p1 ttl=10m",
		"acquire jobs/p1,jobs/p2,other/p3 p1",
		"ttl p1 ttl=1s promised=9m",
		"checkpoint p1 promise left=8m",
		"force jobs/p1 reason=stuck delay=1s",
		"release-all jobs/p2,far/p2 p1 step=begin key=k40",
		"release-all p1 step=part number=7 in=other,far key=k41",
		"release jobs/p4 p1 withdrawn key=k42",
		// New values for a holder and for a request, and an intent that will update a holder.
		"create u1 owner=ann",
		"acquire jobs/u1,jobs/u2 u1 meta=1",
		"acquire jobs/u1 u1 owner=bob meta=2",
		"acquire jobs/n u1 wait=9s attempt=1/40",
		"acquire jobs/n u1 wait=9s attempt=1/41 owner=eve meta=3",
		"acquire jobs/u2,far/u2 u1 wait=9s attempt=1/42 owner=ann meta=4",
		// A registered lease that waits with a key, an invalid ticket, and a registration in the home group.
		"acquire jobs/n g1 ns=far here ticket=900 number=7 of=ann wait=9s attempt=1/50 key=k50",
		"drop jobs g2 ns=far",
		"register far p1 ticket=3",
		"keep p1 locks=jobs/p1:900",
		"regained jobs/p1 p1 token=900",
		// A trim that removes an idle registration, and one that spares a waiter.
		"acquire jobs/t1 t1 ns=far here ticket=900 number=8",
		"release jobs/t1 t1",
		"trim jobs t1 decision=8",
		"trim jobs g1 decision=7",
		// A barrier that stays, with a request behind it, and one that its forced release ends.
		"acquire jobs/b1:shared,jobs/b2:shared t2 ns=far here ticket=900 number=9",
		"force jobs/b1 reason=stuck",
		"acquire jobs/b1:shared t3 oneshot wait=9s attempt=1/60",
		"force jobs/b2 reason=stuck",
		"release jobs/b2 t2",
		"force jobs/b2 reason=stuck",
		// Batches: a replay with another position, a stale copy, a release that wakes a waiter, and a forgotten lane.
		"batch p1 1 0,acquire,jobs/v1,v1 1,acquire,jobs/v1,v2 2,rate,jobs/v2 3,acquire,far/v,v3 owner=ann",
		"batch p1 1 0,acquire,jobs/v1,v4 255,acquire,other/v2:permit:2/3,v5 owner=ann",
		"acquire jobs/v1 v6 oneshot wait=9s attempt=1/70",
		"batch p2 2 0,release,jobs/v1,v1 1,release,jobs/n,u1 2,release,jobs/v3,v1 3,acquire,jobs/b1:shared,v7",
		"batch p2 1 0,acquire,jobs/v4,v8",
		"batch p3 1 0,release,other/v2,v5 delay=5s",
		"forget-lane p3",
		// Slots of holders, a key, a batch, lock-delays, an intent, a waiter and a transaction, with and without a pool.
		"acquire jobs/g1:slots:2/9,jobs/g2:pool:1/x+y+z s1 oneshot key=k70",
		"acquire jobs/g1:slots:1/9,jobs/g2:pool:1/x+y+z s2 oneshot",
		"batch p4 1 0,acquire,jobs/g1:slots:1/9,s3 1,acquire,jobs/g2:pool:1/x+y+z,s4",
		"release-all s2 delay=9s",
		"acquire jobs/g2:pool:2/x+y+z s5 oneshot wait=9s attempt=1/90",
		"acquire jobs/g1:slots:2/9,far/g3:pool:1/x+y s6 oneshot wait=9s attempt=1/91",
		// Requests for any lock: granted and waiting, with and without a key.
		"acquire jobs/a1,jobs/a2 y1 oneshot any",
		"acquire jobs/a1,jobs/a2 y2 oneshot any key=k80",
		"acquire jobs/a2,jobs/a1 y3 oneshot any wait=9s attempt=1/100 key=k81",
		// Ranks: of a holder, of a superseded and a remaining waiter, of a free lock, and a cleared one.
		"acquire jobs/r1 r1 oneshot rank=1 attempt=1/101 key=k82",
		"acquire jobs/r1 r2 oneshot rank=3 wait=9s attempt=1/102 key=k83",
		"acquire jobs/r1 r3 oneshot rank=4 wait=9s attempt=1/103 key=k84",
		"acquire jobs/r2 r4 oneshot rank=5 attempt=1/104 key=k85",
		"release jobs/r2 r4",
		"acquire jobs/r3 r5 oneshot rank=6 attempt=1/105 key=k86",
		"clear jobs/r3",
		// A waiter whose lease is ended by force.
		"acquire jobs/r1 f1 oneshot wait=9s attempt=1/106 key=k87",
		"end f1 forced reason=dead",
		// A request that returns to its place, ahead of a later one.
		"acquire jobs/h h1 oneshot",
		"acquire jobs/h h2 oneshot wait=9s attempt=1/108 key=k88",
		"acquire jobs/h h3 oneshot wait=9s attempt=1/109",
		"cancel jobs/h h2 attempt=1/108",
		"acquire jobs/h h4 oneshot wait=9s attempt=1/110 key=k88 place=",
		// Early rounds: committed, without one vote, and void.
		"acquire jobs/o1,far/o1 o1 oneshot early=e1 locks=far/o1:7 attempt=1/112 key=k89",
		"acquire jobs/o2,far/o2,near/o2 o2 oneshot early=e2 locks=far/o2:8 attempt=1/113",
		"acquire jobs/o3,far/o3 o3 oneshot early=e3 locks=far/o3:9 attempt=1/114 term=2",
		// A long lease with a checkpoint and a promise.
		"acquire jobs/long1 long1 oneshot ttl=2160h",
		"ttl long1 ttl=336h promised=2000h",
		"checkpoint long1 left=1900h",
		"acquire jobs/long2 long2 ns=far here ticket=900 number=10 long=yes",
		"activate 101 coming chunks=2",
		"purge 100 leaving",
		// A complete staged range, and a frozen one.
		"group z",
		"own next",
		"create c3 ns=next",
		"acquire next/x c3",
		"batch p1 1 4,acquire,next/v,v9",
		"freeze 103 next",
		"export 103",
		"group a",
		"import 103 next",
		"freeze 104 other",
	} {
		if line == "forget-lane p3" {
			line += fmt.Sprint(" index=", s.state.Counter())
		}
		if strings.HasSuffix(line, " place=") {
			place = s.state.lastArrivalNumber - 1
			line += fmt.Sprint(place)
		}
		s.command(line)
	}
	if s.state.queuedRequest(place) == nil {
		t.Fatal("want a request that has returned to its place")
	}
	if len(s.state.LongLeases()) != 1 {
		t.Fatal("want a long lease")
	}
	withJWT := s.build(parseCall(t, "create j1"))
	withJWT.GetCreateLease().New.MadeWithJwt = true
	commands := []*leasepb.Command{withJWT, ageCommand(time.Second, s.state.clock.lastSerial), copiedKey(t)}
	for _, cmd := range commands {
		if r := s.applied(uint64(len(s.log["a"])+1), cmd).Result; r.Code != leasepb.Code_OK {
			t.Fatalf("%T: %v", cmd.Op, r)
		}
	}
	for _, cmd := range commandsBeyondTheKeyBudget() {
		s.log["a"] = append(s.log["a"], cmd)
		s.state.Apply(uint64(len(s.log["a"])), 1, cmd)
	}
	if s.state.keyRecords.spareBytes == 0 {
		t.Fatal("want a key in the spare")
	}
	if !s.state.HasBarrier("jobs", "b1") || s.state.HasBarrier("jobs", "b2") {
		t.Fatal("want a barrier on jobs/b1, and none on jobs/b2")
	}
	if s.state.laneRecord(laneID(hashText("p2"))) == nil || s.state.laneRecord(laneID(hashText("p3"))) != nil {
		t.Fatal("want a record of lane p2, and none of p3")
	}
	kinds := make(map[string]bool)
	for _, cmd := range s.log["a"] {
		kinds[fmt.Sprintf("%T", cmd.Op)] = true
	}
	if all := new(leasepb.Command).ProtoReflect().Descriptor().Oneofs().ByName("op").Fields().Len(); len(kinds) != all {
		t.Fatalf("commands of %d kinds, not %d: %v", len(kinds), all, kinds)
	}
	writeLogAndState(t, name, s)
}

// writeHistoryFormat writes a history with every kind of end. It needs a group of its own, because a group's budget for
// the history follows its share of the ring, and that of writeFormat owns single hashes.
func writeHistoryFormat(t *testing.T) {
	name := fmt.Sprintf("testdata/formats/%d.history", Format)
	if _, err := os.Stat(name + ".log"); err == nil {
		return
	}
	s := newScript(t)
	for _, line := range []string{
		"own all",
		"create a owner=ann",
		"acquire jobs/x,other/y a",
		"release jobs/x a status=0",
		"release other/y a delay=1m",
		"acquire jobs/x a",
		"release jobs/x a status=3 report=broken",
		"acquire jobs/x b oneshot",
		"expire b",
		"acquire jobs/x c oneshot",
		"force jobs/x reason=hangs by=ops delay=0s",
		"acquire jobs/x d oneshot",
		"end d forced reason=gone by=admin delay=0s",
		// A plain release and a grant that is taken back leave no hold.
		"acquire jobs/x a",
		"release jobs/x a",
		"acquire jobs/x e oneshot",
		"end e takenback",
		// A failed run with a due time, and its repeat.
		"acquire jobs/due a meta=mon metakey=lockd_due",
		"release jobs/due a status=1 delay=1h",
		"acquire jobs/due f oneshot again",
		"release jobs/due f status=0",
		// Monitored jobs: used once, recurring, retired, and with a value that is cut.
		"acquire jobs/once,jobs/recurs,jobs/retired a meta=26h metakey=overdue_after",
		"release-all a",
		"acquire jobs/recurs f oneshot meta=8d metakey=overdue-after",
		"expire f",
		"acquire jobs/retired a meta=Never metakey=overdue_after",
		"release jobs/retired a",
		"acquire jobs/cut a metakey=overdue_after meta=" + strings.Repeat("é", 20),
		"release jobs/cut a status=0",
		// A freeze, which is no run.
		"acquire jobs/recurs g oneshot ttl=336h",
		"expire g",
	} {
		s.command(line)
	}
	if got := s.state.MonitoredJobs().Len(); got != 3 {
		t.Fatalf("%d jobs are monitored, want 3", got)
	}
	if history := s.state.History("jobs", "x"); len(history.Holds) != 5 || history.LastSuccessUnixMs == 0 {
		t.Fatalf("want five holds and a success: %v", history)
	}
	writeLogAndState(t, name, s)
}

func writeLogAndState(t *testing.T, name string, s *script) {
	var log strings.Builder
	for _, cmd := range s.log["a"] {
		data, err := proto.Marshal(cmd)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintln(&log, base64.StdEncoding.EncodeToString(data))
	}
	for suffix, data := range map[string][]byte{".log": []byte(log.String()), ".snapshot": encode(t, s.state.Snapshot())} {
		if err := os.WriteFile(name+suffix, data, 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// copiedKey returns the first page of a stream of keys, whose move has yet to freeze its range.
func copiedKey(t *testing.T) *leasepb.Command {
	from := newScript(t)
	from.command("own ahead")
	from.command("acquire ahead/x a oneshot key=k")
	return copyCommand(from.state.RecordsToCopy(parseCall(t, "freeze 105 ahead").move(), 1, 0))
}

// A command that needs a newer version stops the replica. A snapshot of a state in which
// such a command was applied is refused.
func TestNewerFormat(t *testing.T) {
	cmd := createCommand(numberedLease(1))
	cmd.Format = Format + 1
	data, err := proto.Marshal(cmd)
	if err != nil {
		t.Fatal(err)
	}
	var newer *FormatError
	if _, err := DecodeCommand(data); !errors.As(err, &newer) || newer.RequiredFormat != Format+1 {
		t.Errorf("a command: %v", err)
	}
	s := New()
	s.Apply(1, 1, ownAll())
	if _, err := DecodeSnapshot(bytes.NewReader(encode(t, s.Snapshot()))); err != nil {
		t.Fatal(err)
	}
	s.Apply(2, 1, cmd) // as the newer version would
	if _, err := DecodeSnapshot(bytes.NewReader(encode(t, s.Snapshot()))); !errors.As(err, &newer) || errors.Is(err, ErrCorrupt) {
		t.Errorf("a snapshot: %v", err)
	}
}

// An exported range keeps the format that its group had during the Freeze, even if a
// group with a newer format reads it: all replicas must export the same bytes.
func TestExportedRangeKeepsItsFormat(t *testing.T) {
	s := New()
	s.Apply(1, 1, ownAll())
	mv := &leasepb.Move{Number: 5, Ranges: []*leasepb.HashRange{{First: 0, Last: 1 << 60}}}
	s.Apply(2, 1, &leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: mv}}})
	before := encode(t, s.FrozenRange(5))
	again, err := DecodeSnapshot(bytes.NewReader(encode(t, s.Snapshot())))
	if err != nil {
		t.Fatal(err)
	}
	again.Apply(3, 1, &leasepb.Command{Format: 200, Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: &leasepb.ClaimInitialRanges{}}})
	if p := again.FrozenRange(5); p.Format() != Format || !bytes.Equal(encode(t, p), before) {
		t.Errorf("the exported range has format %d now", p.Format())
	}
	mv = &leasepb.Move{Number: 6, Ranges: []*leasepb.HashRange{{First: 1<<60 + 1, Last: 1 << 61}}}
	again.Apply(4, 1, &leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: mv}}})
	if p := again.FrozenRange(6); p.Format() != 200 {
		t.Errorf("a later one has format %d, not that of the group", p.Format())
	}
}

// A combined backup has the newest format of all groups.
func TestCombinedBackupsFormat(t *testing.T) {
	groups := []*State{New(), New()}
	for i, r := range []*leasepb.HashRange{{First: 0, Last: 99}, {First: 100, Last: 1<<64 - 1}} {
		groups[i].Apply(1, 1, &leasepb.Command{Format: uint64(200 + i), Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: &leasepb.ClaimInitialRanges{Ranges: []*leasepb.HashRange{r}}}})
	}
	if s, err := CombineSurvivors(groups, 0); err != nil || s.State.format != 201 {
		t.Errorf("format %d, %v", s.State.format, err)
	}
}
