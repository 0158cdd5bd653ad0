package clientcmd

import (
	"context"
	"errors"

	"lockd/api"
	"lockd/client"
	"lockd/internal/scheduled"
)

// explainedRefusal is a refusal with what is known of the run that has caused it.
type explainedRefusal struct {
	refusal      error
	text         string
	hidesFailure bool // no other run can be relied on to do the job
}

func (e explainedRefusal) Error() string { return e.text }

func (e explainedRefusal) Unwrap() error { return e.refusal }

// explainsRefusals is false with --any, whose holders are unrelated jobs, and if a refusal is a success even after a
// run that failed.
func (o *runOptions) explainsRefusals() bool { return !o.anyOne && (o.heldExit != 0 || o.isQuiet) }

// awaitsVerdict reports whether a refused run waits until the holder has shown that it is alive. An explicit -n asks
// for an immediate exit, and without -q the status is the same for all verdicts.
func (o *runOptions) awaitsVerdict() bool { return o.isQuiet && o.holdFlag != "" }

// explainRefusal turns a refusal into an explainedRefusal, if there is more to say than who holds the lock. It returns
// other errors as they are.
func (o *runOptions) explainRefusal(ctx context.Context, c *client.Client, err error) error {
	refusal, isProblem := errors.AsType[*client.Error](err)
	if !isProblem || !errors.Is(refusal, client.ErrHeld) {
		return err
	}
	if o.again {
		return explainUnrepeated(refusal)
	}
	if !o.explainsRefusals() {
		return err
	}
	if refusal.Job == nil {
		text := err.Error() + "; " + scheduled.ErrNoVerdict.Error()
		return explainedRefusal{refusal: refusal, text: text, hidesFailure: true}
	}
	verdict := *refusal.Job
	if o.awaitsVerdict() {
		var cancelled error
		if verdict, cancelled = c.AwaitVerdict(ctx, verdict, o.maxOutage); cancelled != nil {
			return cancelled
		}
	}
	if verdict.Verdict == api.VerdictBusy || verdict.Verdict == api.VerdictPending {
		return err
	}
	return explainedRefusal{refusal: refusal, text: verdict.Detail, hidesFailure: !verdict.Harmless}
}

// explainUnrepeated says why --again has not run the job, and who has its lock.
func explainUnrepeated(refusal *client.Error) error {
	text := refusal.Detail
	if len(refusal.Holders) > 0 {
		text += ": held by " + describeHolder(&refusal.Holders[0])
	}
	return explainedRefusal{refusal: refusal, text: text}
}
