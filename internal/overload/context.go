package overload

import "context"

type refusalKey struct{}

// RefuseNewWork returns a context under which an acquire fails with refusal, unless its group already knows it (R35).
func RefuseNewWork(ctx context.Context, refusal error) context.Context {
	return context.WithValue(ctx, refusalKey{}, refusal)
}

// NewWorkRefusal returns the error that RefuseNewWork has put into ctx, or nil.
func NewWorkRefusal(ctx context.Context) error {
	refusal, _ := ctx.Value(refusalKey{}).(error)
	return refusal
}
