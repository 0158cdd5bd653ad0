package lease

import "testing"

// BenchmarkAcquireReleaseAsGuest locks outside the lease's home namespace, which maintains one more index.
func BenchmarkAcquireReleaseAsGuest(b *testing.B) {
	sized(b, func(b *testing.B, s *State) {
		id := NewID("default", [12]byte{1})
		create := createCommand(id)
		create.GetCreateLease().Namespace = "default"
		s.Apply(1, 1, create)
		acquire, release := acquireCommand(id, "lock", 0), releaseCommand(id, "lock")
		for b.Loop() {
			s.Apply(1, 1, acquire)
			if r := s.Apply(1, 1, release).Result; len(r.Released) != 1 {
				b.Fatal(r)
			}
		}
	})
}
