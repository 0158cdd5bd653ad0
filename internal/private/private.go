// Package private lets the packages of this module share methods that are not part of the public API, where a name
// could never be removed again. Other modules cannot import it, and so cannot reach those methods.
//
// A type embeds an Access under an unexported name, and its package declares the methods on a view, in private.go:
//
//	type State struct {
//		stateAccess
//		...
//	}
//
//	type stateAccess = private.Access[*State, stateView]
//
//	var _ = State{}.stateAccess // staticcheck does not see that Of uses the field
//
//	type stateView struct{ Owner *State }
//
//	func (v stateView) Timer(id TimerID) (TimerChange, bool) { return v.Owner.timer(id) }
//
// Another package then calls private.Of(state).Timer(id). The compiler checks that call, and it allocates nothing.
package private

// Access gives the type that embeds it a view V. O is the pointer to that type. An Access needs no initialization, and
// takes no space unless it is the last field.
type Access[O any, V ~struct{ Owner O }] struct{}

// view is never called. Of infers V from its signature.
func (Access[O, V]) view(owner O) V { return V{owner} }

func (Access[O, V]) viewOfAny(owner any) any {
	if o, ok := owner.(O); ok {
		return V{o}
	}
	return nil // owner only embeds an O
}

// Of returns the view of owner.
func Of[O interface{ view(O) V }, V ~struct{ Owner O }](owner O) V { return V{owner} }

// As is the type assertion for an optional interface I, which either value or its view may implement.
func As[I any](value any) (I, bool) {
	i, ok := value.(I)
	if owner, hasView := value.(interface{ viewOfAny(any) any }); hasView && !ok {
		i, ok = owner.viewOfAny(value).(I)
	}
	return i, ok
}
