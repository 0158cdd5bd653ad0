package main

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/rs/zerolog"

	"lockd/consensus/storage"
)

const (
	// minDiskTimeout is the time after which a node with a stalled disk becomes unready.
	minDiskTimeout = 10 * time.Second
	// stalledExitDelay is how long a node with a stalled disk may take to exit by itself.
	stalledExitDelay = 3 * time.Second
)

// explainStall adds advice to the error of a stalled disk, and returns others unchanged.
func explainStall(err error) error {
	if !errors.Is(err, storage.ErrStalled) {
		return err
	}
	return fmt.Errorf("%w (--disk-timeout). Check the disk and the kernel log. Keep the data directory, "+
		"and start the node again when the disk works", err)
}

// exitOnStall returns fatal with a deadline for a stalled disk. The usual way out of the process
// can wait for that disk: it removes the admin socket, and writes the error to stderr.
func exitOnStall(fatal func(error), logger zerolog.Logger) func(error) {
	return func(err error) {
		err = explainStall(err)
		if errors.Is(err, storage.ErrStalled) {
			logger.Error().Err(err).Msg("exiting") // never blocks
			time.AfterFunc(stalledExitDelay, func() { os.Exit(1) })
		}
		fatal(err)
	}
}

// unlessStalled returns read, except that it fails while the disk is stalled. Otherwise the scrape
// that should report the stall would hang too.
func unlessStalled[T any](stallTime func() time.Duration, read func() (T, error)) func() (T, error) {
	return func() (value T, err error) {
		if stallTime() >= time.Second {
			return value, storage.ErrStalled
		}
		return read()
	}
}
