package users

import (
	"encoding/json"
	"testing"

	"lockd/test/internal/history"
)

// The checker takes a refusal as proof that the lock was held, and an owner as the name of one request.
// A response that supports neither must not be recorded so.
func TestRefusalIsRecordedWithNoMoreThanItShows(t *testing.T) {
	for _, c := range []struct {
		name, body string
		outcome    history.Outcome
		owner      string
	}{
		{"a holder", `{"code": "lock_held", "holders": [{"owner": "a"}]}`, history.OutcomeRefused, "a"},
		{"no reason", `{"code": "lock_held"}`, history.OutcomeBlocked, ""},
		{"a shared owner", `{"code": "lock_held", "holders": [{"owner": "a-twice"}]}`, history.OutcomeRefused, ""},
	} {
		var response RESTAnswer
		if err := json.Unmarshal([]byte(c.body), &response); err != nil {
			t.Fatal(err)
		}
		r := &Request{Operations: make([]history.Operation, 1)}
		r.noteProblem(&response)
		if r.Outcome != c.outcome {
			t.Errorf("%s: the outcome is %s, want %s", c.name, r.Outcome, c.outcome)
		}
		holders := r.Operations[0].Answer.Holders
		if len(holders) != len(response.Holders) || len(holders) > 0 && holders[0].Owner != c.owner {
			t.Errorf("%s: the holders are %v, want the owner %q", c.name, holders, c.owner)
		}
	}
}
