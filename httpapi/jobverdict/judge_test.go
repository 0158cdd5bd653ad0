package jobverdict

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
	"lockd/internal/scheduled"
	"lockd/lease"
	"lockd/lease/leasepb"
)

const (
	exclusive = leasepb.Mode_MODE_EXCLUSIVE
	shared    = leasepb.Mode_MODE_SHARED
	permit    = leasepb.Mode_MODE_PERMIT
	day       = 24 * time.Hour
)

var errDown = errors.New("the group is down")

// fakeCluster fails each read for which it has no value.
type fakeCluster struct {
	holds []api.Hold
	lease *leasepb.LeaseView

	mu    sync.Mutex
	reads map[string][]*leasepb.LockView // of each lock, in order; the last one stays
}

func (c *fakeCluster) ReadLock(_ context.Context, name api.LockName) (*leasepb.LockView, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	views := c.reads[name.Lock]
	if len(views) == 0 {
		return nil, errDown
	}
	c.reads[name.Lock] = views[min(1, len(views)-1):]
	return views[0], nil
}

func (c *fakeCluster) ReadHolds(context.Context, api.LockName) ([]api.Hold, error) {
	if c.holds == nil {
		return nil, errDown
	}
	return c.holds, nil
}

func (c *fakeCluster) ReadLease(context.Context, lease.ID) (*leasepb.LeaseView, error) {
	if c.lease == nil {
		return nil, errDown
	}
	return c.lease, nil
}

// holder returns one with the token 7 that was heard from a second ago.
func holder(owner string, mode leasepb.Mode, ttl time.Duration) *leasepb.Holder {
	return &leasepb.Holder{
		Owner: owner, Mode: mode, Token: 7, TtlMs: ttl.Milliseconds(), ExpiresInMs: ttl.Milliseconds(),
		HeardMs: new(int64(1000)), RenewalMark: 100,
	}
}

// run returns a lock that a run with a TTL of 30 seconds holds.
func run(token uint64, mark int64, silence time.Duration) *leasepb.LockView {
	h := holder("web-1", exclusive, 30*time.Second)
	h.Token, h.RenewalMark, h.HeardMs = token, mark, new(silence.Milliseconds())
	return heldBy(h)
}

func heldBy(holders ...*leasepb.Holder) *leasepb.LockView {
	return &leasepb.LockView{Namespace: "jobs", Lock: "a", Holders: holders}
}

var (
	free     = heldBy()
	closed   = &leasepb.LockView{Namespace: "jobs", Lock: "a", InLockDelay: true, LockDelayLeftMs: 60_000}
	reserved = &leasepb.LockView{Namespace: "jobs", Lock: "a", Reserved: true}
	hourly   = Query{Hold: time.Hour, TTL: time.Hour}
)

func ended(token uint64, end string, status *int, ago time.Duration) api.Hold {
	at := api.Time{Time: time.Now().Add(-ago)}
	return api.Hold{Token: token, Owner: "web-1", AcquiredAt: at, EndedAt: at, End: end, ExitStatus: status}
}

func checkVerdict(t *testing.T, name string, got api.JobVerdict, want api.Verdict, phrase string) {
	t.Helper()
	wantsHarmless := want == api.VerdictBusy || want == api.VerdictDone || want == api.VerdictPending
	if got.Verdict != want || got.Harmless != wantsHarmless || !strings.Contains(got.Detail, phrase) {
		t.Errorf("%s: got %+v, want %s with %q", name, got, want, phrase)
	}
}

func TestHoldersAreJudged(t *testing.T) {
	permits, readers := Query{Hold: time.Hour, Mode: permit}, Query{Hold: time.Hour, Mode: shared}
	dayLease := heldBy(holder("ann", exclusive, day))
	reader, frozenPermit := holder("bob", shared, time.Minute), holder("ann", permit, 2*day)
	deadPermit := holder("web-2", permit, time.Second/2)
	const noRun = "does not run the job"
	for name, test := range map[string]struct {
		query  Query
		view   *leasepb.LockView
		want   api.Verdict
		phrase string
	}{
		"just heard":             {hourly, run(7, 100, 0), api.VerdictPending, "web-1"},
		"silent for its TTL":     {hourly, run(7, 100, 30*time.Second), api.VerdictPending, ""},
		"silent for longer":      {hourly, run(7, 100, 31*time.Second), api.VerdictSilent, "may still be working"},
		"TTL of a minute":        {hourly, heldBy(holder("a", exclusive, time.Minute)), api.VerdictPending, ""},
		"TTL above a minute":     {hourly, heldBy(holder("a", exclusive, 61*time.Second)), api.VerdictBusy, ""},
		"older leader":           {hourly, run(7, lease.RenewalUnknown, 0), api.VerdictBusy, ""},
		"no hold":                {Query{}, run(7, 100, 0), api.VerdictBusy, ""},
		"no hold, silent":        {Query{}, run(7, 100, time.Minute), api.VerdictSilent, ""},
		"no hold, reader":        {Query{}, heldBy(reader), api.VerdictBusy, ""},
		"no hold, a day":         {Query{}, dayLease, api.VerdictBusy, ""},
		"no hold, long lease":    {Query{}, heldBy(frozenPermit), api.VerdictNoRun, "a long lease until"},
		"no hold, free":          {Query{}, free, api.VerdictBusy, ""},
		"reader":                 {hourly, heldBy(reader), api.VerdictNoRun, `in shared mode by "bob"`},
		"reader among readers":   {readers, heldBy(reader), api.VerdictPending, ""},
		"all permits silent":     {permits, heldBy(deadPermit), api.VerdictSilent, "web-2"},
		"one permit silent":      {permits, heldBy(deadPermit, holder("a", permit, time.Minute)), api.VerdictPending, `"a"`},
		"no hold, silent permit": {Query{Mode: permit}, heldBy(deadPermit), api.VerdictBusy, ""},
		"no owner":               {Query{}, heldBy(holder("", exclusive, day)), api.VerdictBusy, "without an owner"},
		"writer before readers":  {readers, run(7, 100, 0), api.VerdictNoRun, noRun},
		"a day":                  {hourly, dayLease, api.VerdictNoRun, "(in 24h)"},
		"a day, as the hold":     {Query{Hold: day}, dayLease, api.VerdictBusy, ""},
		"a day, as the TTL":      {Query{Hold: time.Hour, TTL: day}, dayLease, api.VerdictBusy, ""},
		"long, with a day's TTL": {Query{Hold: day}, heldBy(holder("a", exclusive, 2*day)), api.VerdictNoRun, noRun},
		"the last to end":        {hourly, heldBy(reader, holder("ann", shared, 2*day)), api.VerdictNoRun, `"ann"`},
		"all permits frozen":     {permits, heldBy(frozenPermit), api.VerdictNoRun, noRun},
		"one permit frozen":      {permits, heldBy(frozenPermit, holder("a", permit, time.Hour)), api.VerdictBusy, ""},
		"retirement": {
			hourly, heldBy(holder("ann"+scheduled.RetireActivity, exclusive, time.Minute)), api.VerdictNoRun, noRun,
		},
		"reserved": {hourly, reserved, api.VerdictPending, ""},
		"free":     {hourly, free, api.VerdictQueued, "no run has jobs/a"},
	} {
		got := OfLock(t.Context(), &fakeCluster{}, test.query, test.view)
		checkVerdict(t, name, got, test.want, test.phrase)
		if (got.Recheck != "") != (test.want == api.VerdictPending) {
			t.Errorf("%s: the recheck is %q", name, got.Recheck)
		}
	}
}

func TestClosedLockIsJudgedByItsLastHold(t *testing.T) {
	synctest.Test(t, testClosedLock) // its clock stands still, so a slow machine cannot age a run
}

func testClosedLock(t *testing.T) {
	freeze := ended(7, api.HoldReleased, nil, 0)
	freeze.NoRun = true
	succeeded := func(ago time.Duration) []api.Hold { return []api.Hold{ended(7, api.HoldReleased, new(0), ago)} }
	for name, test := range map[string]struct {
		hold   time.Duration
		holds  []api.Hold
		want   api.Verdict
		phrase string
	}{
		"succeeded":          {time.Hour, succeeded(0), api.VerdictDone, "opens at"},
		"no status":          {time.Hour, []api.Hold{ended(7, api.HoldReleased, nil, 0)}, api.VerdictDone, ""},
		"failed":             {time.Hour, []api.Hold{ended(7, api.HoldReleased, new(3), 0)}, api.VerdictFailed, "status 3"},
		"expired":            {time.Hour, []api.Hold{ended(7, api.HoldExpired, nil, 0)}, api.VerdictFailed, "expired"},
		"freeze":             {time.Hour, []api.Hold{freeze}, api.VerdictNoRun, "did not run the job"},
		"within the margin":  {time.Hour, succeeded(89 * time.Minute), api.VerdictDone, ""},
		"beyond the margin":  {time.Hour, succeeded(91 * time.Minute), api.VerdictOutdated, "1h31m ago"},
		"within ten seconds": {2 * time.Second, succeeded(11 * time.Second), api.VerdictDone, ""},
		"beyond ten seconds": {2 * time.Second, succeeded(13 * time.Second), api.VerdictOutdated, ""},
		"no hold":            {0, succeeded(day), api.VerdictDone, ""},
		"forgotten":          {time.Hour, []api.Hold{}, api.VerdictUnknown, "no record"},
		"unreadable":         {time.Hour, nil, api.VerdictUnknown, errDown.Error()},
	} {
		got := OfLock(t.Context(), &fakeCluster{holds: test.holds}, Query{Hold: test.hold}, closed)
		checkVerdict(t, name, got, test.want, test.phrase)
	}
}

// follow judges the views as a refusal and its rechecks. It fails if a verdict before the last one is final.
func follow(t *testing.T, c Cluster, views ...*leasepb.LockView) api.JobVerdict {
	t.Helper()
	v := OfLock(t.Context(), c, hourly, views[0])
	for _, view := range views[1:] {
		q, err := ParseQuery(v.Recheck)
		if err != nil || v.RetryAfterMillis <= 0 {
			t.Fatalf("the verdict %+v has no recheck: %v", v, err)
		}
		v = OfLock(t.Context(), c, q, view)
	}
	return v
}

func TestRechecks(t *testing.T) {
	first, elected := run(7, 100, time.Second), run(7, lease.RenewalNotHeard, 0)
	success, failure := ended(7, api.HoldReleased, new(0), 0), ended(7, api.HoldReleased, new(3), 0)
	repeated := []api.Hold{ended(8, api.HoldReleased, new(0), 0), failure}
	readAfterwards := []api.Hold{ended(8, api.HoldReleased, nil, 0), failure}
	type views = []*leasepb.LockView
	for name, test := range map[string]struct {
		views views
		holds []api.Hold
		want  api.Verdict
	}{
		"nothing new":              {views{first, run(7, 100, 2*time.Second)}, nil, api.VerdictPending},
		"renewed":                  {views{first, run(7, 200, 0)}, nil, api.VerdictBusy},
		"an election":              {views{first, elected}, nil, api.VerdictPending},
		"renewed at the successor": {views{first, elected, run(7, 50, 0)}, nil, api.VerdictBusy},
		"refused by the successor": {views{elected, elected, run(7, 50, 0)}, nil, api.VerdictBusy},
		"silent":                   {views{first, elected, run(7, -1, 31*time.Second)}, nil, api.VerdictSilent},
		"succeeded":                {views{first, closed}, []api.Hold{success}, api.VerdictDone},
		"failed":                   {views{first, closed}, []api.Hold{failure}, api.VerdictFailed},
		"failed and free":          {views{first, free}, []api.Hold{failure}, api.VerdictFailed},
		"failed, and is repeated":  {views{first, run(8, 200, 0)}, []api.Hold{failure}, api.VerdictPending},
		"the repeat renews":        {views{first, run(8, 200, 0), run(8, 300, 0)}, []api.Hold{failure}, api.VerdictBusy},
		"the repeat has succeeded": {views{first, closed}, repeated, api.VerdictDone},
		"failed before a reader":   {views{first, free}, readAfterwards, api.VerdictFailed},
		"succeeded before a freeze": {
			views{first, heldBy(&leasepb.Holder{Token: 8, TtlMs: 2 * day.Milliseconds()})}, []api.Hold{success},
			api.VerdictDone,
		},
		"only an earlier success": {
			views{first, free}, []api.Hold{ended(6, api.HoldReleased, new(0), 0)}, api.VerdictUnknown,
		},
		"history down, then again": {views{first, closed, closed}, nil, api.VerdictUnknown},
		"reserved, then granted":   {views{reserved, first, run(7, 200, 0)}, nil, api.VerdictBusy},
		"reserved, then free":      {views{reserved, free}, nil, api.VerdictQueued},
	} {
		checkVerdict(t, name, follow(t, &fakeCluster{holds: test.holds}, test.views...), test.want, "")
	}
}

func TestRechecksEnd(t *testing.T) {
	views := make([]*leasepb.LockView, maxRechecks+1)
	for i := range views {
		views[i] = run(7, lease.RenewalNotHeard, 0)
	}
	got := follow(t, &fakeCluster{}, views...)
	if checkVerdict(t, "endless elections", got, api.VerdictUnknown, "cannot tell"); got.Recheck != "" {
		t.Errorf("the last verdict has the recheck %q", got.Recheck)
	}
}

func TestLeaseOfAnotherGroup(t *testing.T) {
	view := heldBy(&leasepb.Holder{Owner: "ann", Token: 7, Lease: make([]byte, len(lease.ID{}))})
	for want, home := range map[api.Verdict]*leasepb.LeaseView{
		api.VerdictUnknown: nil,
		api.VerdictNoRun:   {TtlMs: 2 * day.Milliseconds(), HeardMs: new(int64(0))},
		api.VerdictSilent:  {TtlMs: 1000, HeardMs: new(int64(2000))},
		api.VerdictPending: {TtlMs: 1000, HeardMs: new(int64(0)), RenewalMark: 100},
	} {
		checkVerdict(t, string(want), follow(t, &fakeCluster{lease: home}, view), want, "ann")
	}
	if view.Holders[0].TtlMs != 0 {
		t.Error("the verdict has changed a view that other requests may share")
	}
}

func TestRunNeedsAllLocks(t *testing.T) {
	alive, silent := heldBy(holder("web-1", exclusive, time.Hour)), run(7, 100, time.Minute)
	ofOtherLease := heldBy(holder("web-2", exclusive, time.Hour))
	ofOtherLease.Holders[0].Lease = []byte{1}
	type reads = []*leasepb.LockView
	for name, test := range map[string]struct {
		hold time.Duration
		a    *leasepb.LockView // the only lock that the refusal shows
		b    reads
		want api.Verdict
		lock string // that decides, if it is not a
	}{
		"both held":            {time.Hour, alive, reads{alive}, api.VerdictBusy, ""},
		"held apart":           {time.Hour, alive, reads{ofOtherLease}, api.VerdictQueued, "b"},
		"second is free":       {time.Hour, alive, reads{free}, api.VerdictQueued, "b"},
		"free without a hold":  {0, alive, reads{free}, api.VerdictBusy, ""},
		"second is silent":     {time.Hour, alive, reads{silent}, api.VerdictSilent, "b"},
		"silent and free":      {time.Hour, silent, reads{free}, api.VerdictSilent, ""},
		"second is unreadable": {time.Hour, alive, nil, api.VerdictUnknown, "b"},
		"being granted":        {time.Hour, alive, reads{free, reserved, alive}, api.VerdictBusy, ""},
		"being refused":        {time.Hour, alive, reads{reserved, free}, api.VerdictQueued, "b"},
		"stays reserved":       {time.Hour, alive, reads{reserved}, api.VerdictPending, "b"},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &fakeCluster{reads: map[string]reads{"a": {test.a}, "b": test.b}}
			wanted := []*leasepb.LockRequest{{Namespace: "jobs", Lock: "a"}, {Namespace: "jobs", Lock: "b"}}
			got := OfRefusal(t.Context(), c, Query{Hold: test.hold}, wanted, reads{test.a})
			checkVerdict(t, name, got, test.want, "jobs/"+cmp.Or(test.lock, "a"))
		})
	}
}

func TestParseQuery(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"hold=1h": time.Hour, ` Hold = "90s" `: 90 * time.Second, "hold=1d,later=key": day, "hold=0s": 0,
	} {
		if q, err := ParseQuery(text); err != nil || q != (Query{Hold: want}) {
			t.Errorf("%q: got %+v and %v, want a hold of %v", text, q, err, want)
		}
	}
	for _, text := range []string{"", "1h", "true", "hold", "hold=3600", "hold=-1s", "hold=25h", "hold=1h,token=x"} {
		if q, err := ParseQuery(text); err == nil {
			t.Errorf("%q: got %+v, want an error", text, q)
		}
	}
	q := Query{Hold: time.Hour, TTL: day, Mode: permit, token: 7, renewal: 8, rechecks: 9}
	if again, err := ParseQuery(q.String()); err != nil || again != q {
		t.Errorf("%v comes back as %v and %v", q, again, err)
	}
}
