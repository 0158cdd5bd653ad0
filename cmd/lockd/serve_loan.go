package main

// A node that waits for a cluster (R51) cannot simply be stopped for a restore, because Kubernetes would start it
// again. So it lends its data directory to lockd restore, whose side is in restore_loan.go:
//
//  1. The command sends GET to loanPath on the admin socket, and learns whether the node would lend the directory.
//  2. It reads and checks the whole backup, and sends POST.
//  3. The node checks again, closes its store, and responds.
//  4. The command fills the store, and closes the connection. So does the kernel if the command is killed.
//  5. The node starts again. It serves the restored data, or discards an incomplete restore and waits.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"lockd/consensus/founding"
)

// loanPath is no part of the REST API. Only the admin socket serves it.
const loanPath = "/restore/data-directory"

// restoreQuietTime is lowered by tests.
var restoreQuietTime = founding.QuietTime

var errLent = errors.New("another lockd restore is writing its data directory")

// loanQuery has the settings in which the command must agree with the node, or the node could not serve the result.
func (c Config) loanQuery() url.Values {
	return url.Values{
		"name": {c.Name}, "cluster": {strings.Join(c.Cluster.Nodes.NodeNames(), ",")},
		"secure": {strconv.FormatBool(c.Secure)},
	}
}

// withLoans adds loanPath to the handler of the admin socket.
func (r *nodeRun) withLoans(rest http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if request.URL.Path != loanPath {
			rest.ServeHTTP(w, request)
			return
		}
		err := r.checkLoan(request)
		if wait, isEarly := errors.AsType[*founding.NotQuietError](err); isEarly {
			w.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(wait.Left.Seconds()))))
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		} else if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
		} else if request.Method == http.MethodPost {
			r.offerLoan(w)
		}
	})
}

func (r *nodeRun) checkLoan(request *http.Request) error {
	err := r.node.CheckRestore(request.Context(), restoreQuietTime)
	if err != nil && !errors.As(err, new(*founding.NotQuietError)) {
		return err
	}
	own, given := r.config.loanQuery(), request.URL.Query()
	for _, setting := range slices.Sorted(maps.Keys(own)) {
		if own.Get(setting) != given.Get(setting) {
			return fmt.Errorf("its setting %s has %q, but that of this command %q: give lockd restore the node's "+
				"configuration", setting, own.Get(setting), given.Get(setting))
		}
	}
	return err
}

// offerLoan passes the request's connection to awaitShutdown, so that it outlives the admin socket.
func (r *nodeRun) offerLoan(w http.ResponseWriter) {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	select {
	case r.loans <- &directoryLoan{conn}:
	case <-r.failure.Done(): // the run has ended, perhaps for another loan
		conn.Close()
	}
}

// directoryLoan is the result of a run that has ended for a restore.
type directoryLoan struct{ borrower net.Conn }

func (*directoryLoan) Error() string { return "the data directory is lent to lockd restore" }

// lend stops the node, and returns the error of the run.
func (r *nodeRun) lend(loan *directoryLoan) error {
	r.logger.Info().Msg("lending the data directory to lockd restore; the node then starts again")
	r.servers.closeAll()
	if err := r.node.Close(); err != nil {
		return errors.Join(err, loan.borrower.Close())
	}
	return loan
}

// awaitReturn lets the command begin, and blocks until it has finished or ctx is done. The store must be closed.
func (l *directoryLoan) awaitReturn(ctx context.Context, c Config, stderr io.Writer) {
	logger, logs := newLogger(c, stderr, func() {})
	defer logs.Close()
	defer l.borrower.Close()
	defer context.AfterFunc(ctx, func() { l.borrower.Close() })()

	// Without a socket, a second command would take the node for stopped, and compete for the store.
	if socket := listenForAdmin(c.DataDir, logger); socket != nil {
		defer socket.Close()
		refuse := func(w http.ResponseWriter, _ *http.Request) { http.Error(w, errLent.Error(), http.StatusConflict) }
		admin := &http.Server{Handler: http.HandlerFunc(refuse), ReadHeaderTimeout: time.Minute}
		defer admin.Close()
		go admin.Serve(socket) // returns when it is closed
	}
	granted := http.Response{StatusCode: http.StatusOK, ProtoMajor: 1, ProtoMinor: 1}
	err := granted.Write(l.borrower)
	if err == nil {
		_, err = io.Copy(io.Discard, l.borrower)
	}
	if err != nil && ctx.Err() == nil {
		logger.Warn().Err(err).Msg("lockd restore has ended unexpectedly")
	}
}
