package storage

import (
	"context"
	"fmt"
)

// WALFlusher is implemented by a Store that replays a write-ahead log when it is opened.
type WALFlusher interface {
	// FlushWAL spares the next process the replay of the writes so far, if they are many. It changes no data. When ctx
	// is done, it stops waiting for the flush.
	FlushWAL(ctx context.Context) error
}

// minFlushedWALBytes is the size of a WAL whose replay takes about as long as a flush.
const minFlushedWALBytes = 256 << 10

var _ WALFlusher = (*PebbleStore)(nil)

// FlushWAL implements WALFlusher. Without it, OpenPebble replays the WAL twice (verifyReadOnly), and then flushes it.
func (s *PebbleStore) FlushWAL(ctx context.Context) error {
	flushed, err := s.startFlush()
	if err != nil || flushed == nil {
		return err
	}
	select {
	case <-flushed:
		return nil
	case <-s.failStopFS.failedSignal: // the flush blocks until Close
		return s.failStopFS.fatalError()
	case <-ctx.Done():
		return fmt.Errorf("flush the write-ahead log: %w", context.Cause(ctx))
	}
}

// startFlush returns nil if no flush is needed.
func (s *PebbleStore) startFlush() (flushed <-chan struct{}, _ error) {
	s.writeMutex.Lock()
	defer s.writeMutex.Unlock()
	if err := s.checkUsable(); err != nil || s.db.Metrics().WAL.Size < minFlushedWALBytes {
		return nil, err
	}
	flushed, err := s.db.AsyncFlush()
	if err != nil {
		return nil, s.failPermanently(fmt.Errorf("flush: %w", err))
	}
	return flushed, nil
}
