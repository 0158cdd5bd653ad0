package holderkind

import (
	"testing"
	"time"
)

func marks(pairs ...string) (m Marks) {
	for i := 0; i < len(pairs); i += 2 {
		m.Add(pairs[i], pairs[i+1])
	}
	return m
}

// acquired returns the holder that lockd acquire leaves.
func acquired(ttl time.Duration, pairs ...string) Holder {
	return Holder{TTL: ttl, Marks: marks(append(pairs, MarkKey, MarkUnattended(ttl))...)}
}

func withTTL(h Holder, ttl time.Duration) Holder {
	h.TTL = ttl
	return h
}

func TestOf(t *testing.T) {
	const night = 12 * time.Hour
	monitored, daily := Job{IsMonitored: true}, Job{MayAskForADay: true}
	key := marks("overdue_after", "26h")
	refused := func(ttl time.Duration) Job { return Job{IsRefused: true, LongestRunTTL: ttl} }
	renewed := func(ttl time.Duration) Holder { return Holder{TTL: ttl, Marks: marks(MarkKey, MarkProcess(ttl))} }
	for name, test := range map[string]struct {
		holder Holder
		job    Job
		want   Kind
	}{
		"long":                         {Holder{TTL: day + 1, Marks: key}, daily, Freeze},
		"long, in another group":       {Holder{IsLong: true}, Job{}, Freeze},
		"a night, monitored":           {acquired(night), monitored, Freeze},
		"a night, not monitored":       {acquired(night), Job{}, Run},
		"an hour, monitored":           {acquired(time.Hour), monitored, Freeze},
		"a minute, not monitored":      {acquired(time.Minute), Job{}, Run},
		"a day, as the job's hold":     {acquired(day), daily, Freeze},
		"a day, with the key":          {acquired(day, "overdue_after", "26h"), daily, Run},
		"the same, on an hourly job":   {Holder{TTL: day, Marks: key}, monitored, Freeze},
		"the key's other spelling":     {acquired(night, "overdue-after", "26h"), monitored, Run},
		"shortened":                    {withTTL(acquired(day), time.Minute), monitored, Freeze},
		"lengthened":                   {withTTL(acquired(night), day), daily, Freeze},
		"a day, in another group":      {withTTL(acquired(day), 0), daily, Freeze},
		"a night, in another group":    {withTTL(acquired(night), 0), monitored, Freeze},
		"the same, not monitored":      {withTTL(acquired(night), 0), Job{}, Run},
		"a process with a day":         {Holder{TTL: day, Marks: marks(MarkKey, MarkProcess(day))}, Job{}, Run},
		"unmarked night":               {Holder{TTL: night}, monitored, Run},
		"unknown mark":                 {Holder{TTL: night, Marks: marks(MarkKey, "new")}, monitored, Run},
		"unmarked day":                 {Holder{TTL: day, Owner: "bob: freeze on staging"}, Job{}, Freeze},
		"unmarked day, as the job has": {Holder{TTL: day}, daily, Run},
		"another mode":                 {Holder{Marks: key}, Job{HasOtherMode: true}, Bystander},
		"no status, monitored":         {Holder{HasLeftWithoutStatus: true}, monitored, Bystander},
		"no status, with the key":      {Holder{HasLeftWithoutStatus: true, Marks: key}, monitored, Run},
		"no status, not monitored":     {Holder{HasLeftWithoutStatus: true}, Job{}, Run},
		"retirement":                   {Holder{Owner: "ann" + RetireActivity, Marks: key}, monitored, Retirement},

		"refused, a short pause":       {acquired(time.Second), refused(time.Hour), Freeze},
		"refused, in another group":    {withTTL(acquired(night), 0), refused(time.Hour), Freeze},
		"refused, a pause with a key":  {acquired(night, "overdue_after", "26h"), refused(time.Hour), Run},
		"refused, the job's TTL":       {Holder{TTL: time.Hour}, refused(time.Hour), Run},
		"refused, a longer TTL":        {Holder{TTL: time.Hour + 1}, refused(time.Hour), Freeze},
		"refused, its own TTL unknown": {Holder{TTL: night}, refused(0), Run},
		"refused, a minute":            {renewed(time.Minute), refused(time.Second), Run},
		"refused, a run by hand":       {renewed(time.Minute + 1), refused(time.Second), Run},
	} {
		if got := Of(test.holder, test.job); got != test.want {
			t.Errorf("%s: got the kind %d, want %d", name, got, test.want)
		}
	}
}
