package main

// The side of lockd restore in the exchange that serve_loan.go describes.

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
	"lockd/consensus/founding"
)

const (
	// loanTimeout limits the wait for a response, before which the node queries its peers and closes its store.
	loanTimeout = 2 * time.Minute
	// maxQuietWaits lets the command outlast members that are shutting down, but not those that keep running.
	maxQuietWaits = 2
)

var errNoNode = errors.New("no node responds on the admin socket")

// awaitWaitingNode returns nil if no node runs in the data directory, or if the node would lend it.
func (r *restoreOptions) awaitWaitingNode(ctx context.Context, stderr io.Writer) error {
	conn, err := r.requestLoan(ctx, http.MethodGet, stderr)
	if errors.Is(err, errNoNode) && !r.hasNode {
		return nil
	}
	if err != nil {
		return err
	}
	return conn.Close()
}

// borrowDirectory sets r.loan if a node runs in the data directory.
func (r *restoreOptions) borrowDirectory(ctx context.Context, stderr io.Writer) (err error) {
	r.loan, err = r.requestLoan(ctx, http.MethodPost, stderr)
	if errors.Is(err, errNoNode) && !r.hasNode {
		return nil // the lock of the store protects a node that has no socket
	}
	return err
}

// returnDirectory lets the node start again.
func (r *restoreOptions) returnDirectory() {
	if r.loan != nil {
		r.loan.Close()
	}
}

// requestLoan returns the connection on which the node has agreed. It waits if the node only has to listen for longer.
func (r *restoreOptions) requestLoan(ctx context.Context, method string, stderr io.Writer) (net.Conn, error) {
	for waits := 0; ; waits++ {
		conn, err := r.sendLoanRequest(ctx, method)
		if err == nil {
			return conn, nil
		}
		wait, isEarly := errors.AsType[*founding.NotQuietError](err)
		if !isEarly || waits == maxQuietWaits {
			return nil, fmt.Errorf("nothing was restored, because the node that runs in %s takes no backup:\n%w",
				r.config.DataDir, cmp.Or(ctx.Err(), err))
		}
		fmt.Fprintf(stderr, "lockd restore: waiting for %v, because %s\n", wait.Left, cli.SanitizeText(wait.Reason))
		select {
		case <-time.After(wait.Left):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (r *restoreOptions) sendLoanRequest(ctx context.Context, method string) (net.Conn, error) {
	conn, err := net.Dial("unix", filepath.Join(r.config.DataDir, datadir.AdminSocket))
	if err != nil {
		return nil, fmt.Errorf("%w; see the node's log: %w", errNoNode, err)
	}
	r.hasNode = true
	// Once the node has agreed, only returnDirectory may close the connection, or the node would start too early.
	limited, cancel := context.WithTimeout(ctx, loanTimeout)
	defer cancel()
	keepOpen := context.AfterFunc(limited, func() { conn.Close() })
	err = exchangeLoanRequest(conn, method, "http://localhost"+loanPath+"?"+r.config.loanQuery().Encode())
	if !keepOpen() {
		return nil, fmt.Errorf("it has not responded: %w", limited.Err())
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

func exchangeLoanRequest(conn net.Conn, method, url string) error {
	request, err := http.NewRequest(method, url, nil)
	if err != nil {
		return err
	}
	var response *http.Response
	if err = request.Write(conn); err == nil {
		response, err = http.ReadResponse(bufio.NewReader(conn), request)
	}
	if err != nil {
		return fmt.Errorf("it has stopped waiting, perhaps for another lockd restore; see its log: %w", err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	reason := strings.TrimSpace(string(body))
	seconds, err := strconv.Atoi(response.Header.Get("Retry-After"))
	switch status := response.StatusCode; {
	case status == http.StatusOK:
		return nil
	case status == http.StatusConflict:
		return errors.New(reason)
	case status == http.StatusServiceUnavailable && err == nil:
		return &founding.NotQuietError{Left: time.Duration(seconds) * time.Second, Reason: reason}
	}
	return fmt.Errorf("it responds with %s, as an older version does: stop it first", response.Status)
}
