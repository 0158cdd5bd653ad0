package client

import "sync"

// backgroundCalls are goroutines for which Close waits. Unlike with a sync.WaitGroup, others may
// start while Close waits.
type backgroundCalls struct {
	running sync.Map // each key is a channel that is closed when its goroutine has ended
}

// Go calls f in a goroutine.
func (b *backgroundCalls) Go(f func()) {
	ended := make(chan struct{})
	b.running.Store(ended, nil)
	go func() {
		defer close(ended)
		defer b.running.Delete(ended)
		f()
	}()
}

// Wait returns when all goroutines have ended that were started before the call.
func (b *backgroundCalls) Wait() {
	for ended := range b.running.Range {
		<-ended.(chan struct{})
	}
}
