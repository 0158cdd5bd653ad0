package httpapi

import (
	"context"
	"errors"
	"io"
	"net/http"
	"syscall"
	"testing"

	"lockd/api"
)

func TestBackupIsAnArchive(t *testing.T) {
	n := start(t, new(fakeService))
	a := n.ask("GET", "/v1/cluster/backup", "", "X-Request-Id", "r-1")
	if a.status != http.StatusOK || a.text != "PK" || a.header.Get("Content-Type") != "application/zip" {
		t.Errorf("%d %v %q", a.status, a.header, a.text)
	}
	if a.header.Get("X-Accel-Buffering") != "no" {
		t.Error("nginx may write the backup to its disk")
	}
	n.wantAudit(`"action":"backup","outcome":"done","request_id":"r-1"`)

	svc := new(fakeService)
	svc.fail(&api.UnavailableError{Reason: "another backup is being taken"})
	n = start(t, svc)
	n.ask("GET", "/v1/cluster/backup", "", "X-Request-Id", "r-2").wantProblem(http.StatusServiceUnavailable, "unavailable")
	n.wantAudit(`"action":"backup","outcome":"unavailable","request_id":"r-2"`)
	if a := n.ask("HEAD", "/v1/cluster/backup", ""); a.status != http.StatusOK || a.header.Get("Content-Disposition") == "" {
		t.Errorf("HEAD: %d %v", a.status, a.header)
	}
}

// A client must notice that a backup is incomplete.
func TestBackupThatFailsIsCutShort(t *testing.T) {
	n := start(t, &fakeService{backup: func(_ context.Context, w io.Writer) error {
		w.Write(make([]byte, 64<<10))
		return errors.New("the leader has gone")
	}})
	res := n.open(t.Context(), "GET", "/v1/cluster/backup", "")
	defer res.Body.Close()
	if read, err := io.ReadAll(res.Body); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("%d bytes, %v", len(read), err)
	}
}

// In HTTP/1.0, which nginx uses by default, a body ends with the connection. Only a reset shows that it is incomplete.
func TestBackupThatFailsResetsAnHTTP10Connection(t *testing.T) {
	n := start(t, &fakeService{backup: func(_ context.Context, w io.Writer) error {
		w.Write(make([]byte, 64<<10))
		return errors.New("the leader has gone")
	}})
	read, err := io.ReadAll(n.raw("GET /v1/cluster/backup HTTP/1.0\r\n\r\n"))
	if !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("%d bytes, %v", len(read), err)
	}
}

// The shutdown of the server does not wait for a client that reads slowly.
func TestBackupEndsWhenTheServerStops(t *testing.T) {
	ended := make(chan struct{})
	n := start(t, &fakeService{backup: func(ctx context.Context, w io.Writer) error {
		io.WriteString(w, "PK")
		http.NewResponseController(w.(*backupStream).requestContext.ResponseWriter).Flush()
		<-ctx.Done()
		close(ended)
		return ctx.Err()
	}})
	res := n.open(t.Context(), "GET", "/v1/cluster/backup", "")
	defer res.Body.Close()
	n.server.Drain()
	<-ended
}
