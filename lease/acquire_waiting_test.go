package lease

import "testing"

func TestWaitingAttemptsStopsWhenTheCallerDoes(t *testing.T) {
	s := newScript(t)
	s.commands(`create a
		create b
		create c
		acquire jobs/x a
		acquire jobs/x b wait=10s
		acquire jobs/x c wait=10s`)
	for _, want := range []int{1, 2} {
		got := 0
		s.state.WaitingAttempts(func(WaitingAttempt) bool {
			got++
			return got < want
		})
		if got != want {
			t.Errorf("yielded %d attempts, want %d", got, want)
		}
	}
}
