package main

import (
	"context"
	"os"
	"os/signal"
	"sync"
	"syscall"

	"github.com/rs/zerolog"

	"lockd/internal/pki"
)

// reloadOnHangup returns a context whose followers of files read them immediately at each SIGHUP, until ctx is done.
// SIGHUP stays caught after that, so that it cannot kill a node that is handing over its leaderships.
func reloadOnHangup(ctx context.Context, background *sync.WaitGroup, logger zerolog.Logger) context.Context {
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	followers, reload := pki.WithReload(ctx)
	background.Go(func() {
		for {
			select {
			case <-hangups:
				logger.Info().Msg("SIGHUP: reloading certificates, the access file and create-until; " +
					"other settings need a restart")
				reload()
			case <-ctx.Done():
				return
			}
		}
	})
	return followers
}
