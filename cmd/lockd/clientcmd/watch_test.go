package clientcmd

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"lockd/client"
	"lockd/cmd/lockd/cli"
)

func TestWatchResumesOrSaysThatEventsAreMissing(t *testing.T) {
	const (
		opening = ": watching\n\n"
		first   = `{"index":7}`
		second  = `{"index":12}`
		event7  = "id: 7\ndata: " + first + "\n\n"
		event12 = "id: 12\ndata: " + second + "\n\n"
	)
	for name, tt := range map[string]struct {
		broken      string // the first stream; the second one has event12
		wantResumed string
		wantPrinted []string
	}{
		"after an event":       {opening + event7, "7", []string{first, second}},
		"before any event":     {opening, "", []string{lostEvent, second}},
		"after only an id":     {": watching\nid: 5\n\n", "5", []string{second}},
		"within an id":         {opening + event7 + "id: 1", "7", []string{first, second}},
		"within the data":      {opening + event7 + event12[:18], "7", []string{first, second}},
		"within the first one": {opening + event7[:15], "", []string{lostEvent, second}},
	} {
		t.Run(name, func(t *testing.T) {
			streams, resumed := make(chan string, 2), make(chan string, 2)
			streams <- tt.broken
			streams <- event12
			node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				resumed <- r.Header.Get("Last-Event-ID")
				if _, err := io.WriteString(w, <-streams); err != nil {
					t.Error(err)
				}
			}))
			defer node.Close()
			var out strings.Builder
			w := &eventWatch{path: "/v1/namespaces/jobs/events"}
			w.Call, w.Client, w.Output = &cli.Call{Stdout: &out}, client.New(node.URL), "json"
			for range 2 {
				if err := w.readStream(t.Context(), node.URL); !errors.Is(err, io.ErrUnexpectedEOF) {
					t.Fatal(err)
				}
			}
			if ids := []string{<-resumed, <-resumed}; !slices.Equal(ids, []string{"", tt.wantResumed}) {
				t.Errorf("the streams began after %q", ids)
			}
			if printed := strings.Fields(out.String()); !slices.Equal(printed, tt.wantPrinted) {
				t.Errorf("printed %q, want %q", printed, tt.wantPrinted)
			}
		})
	}
}

func TestWatchShowsTheReportOfARelease(t *testing.T) {
	for fields, want := range map[string]string{
		``:                                     "token 7\n",
		`,"exit_status":0`:                     "token 7  (succeeded)\n",
		`,"exit_status":3,"reason":"no\ndisk"`: "token 7  (failed with status 3: no disk)\n",
		`,"reason":"nothing to do"`:            "token 7  (nothing to do)\n",
	} {
		var out strings.Builder
		w := new(eventWatch)
		w.Call = &cli.Call{Stdout: &out}
		err := w.printEvent(`{"type":"released","token":7` + fields + `}`)
		if err != nil || !strings.HasSuffix(out.String(), want) {
			t.Errorf("%q, want the end %q; %v", &out, want, err)
		}
	}
}
