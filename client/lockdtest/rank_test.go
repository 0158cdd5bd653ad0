package lockdtest_test

import (
	"errors"
	"testing"

	"lockd/api"
	"lockd/client"
	"lockd/client/lockdtest"
)

func TestGreatestRankWinsInsideOneClient(t *testing.T) {
	t.Parallel()
	c := client.New(lockdtest.Start(t).Addr())
	defer c.Close()
	const name, calls = "deploys/production", 50
	deploy := func(rank uint64) error {
		l, err := c.Lock(t.Context(), client.Want{Name: name, Rank: &rank})
		if err != nil {
			return err
		}
		return l.Unlock()
	}
	holder, err := c.Lock(t.Context(), client.Exclusive(name))
	if err != nil {
		t.Fatal(err)
	}
	results := make(chan error, calls)
	for i := range uint64(calls) {
		go func() { results <- deploy(api.MaxRank - i) }()
	}
	for range calls - 1 {
		if err := <-results; !errors.Is(err, client.ErrSuperseded) {
			t.Fatalf("a smaller rank got %v", err)
		}
	}
	if err := errors.Join(holder.Unlock(), <-results); err != nil {
		t.Fatal(err)
	}
	err = deploy(api.MaxRank - 1)
	if refusal, ok := errors.AsType[*client.Error](err); !ok || refusal.SupersededBy.Rank != api.MaxRank {
		t.Errorf("a late call got %v", err)
	}
	if err := deploy(0); err == nil || errors.Is(err, client.ErrSuperseded) {
		t.Errorf("rank 0 got %v", err)
	}
}
