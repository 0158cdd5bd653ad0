package clustercmd

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/spf13/pflag"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd/connect"
	"lockd/internal/testing/manual"
)

// Tests run the manual's code blocks, but not the commands that its prose mentions.
func TestDocumentsMentionRealVerbsOfCluster(t *testing.T) {
	mention := regexp.MustCompile("`lockd cluster ([^`]+)`")
	var text string
	for _, page := range []string{"operations", "automation", "backups", "capacity", "recovery", "runbook", "upgrade"} {
		text += manual.Read(t, "docs/"+page+".md")
	}
	mentions := mention.FindAllStringSubmatch(text, -1)
	if len(mentions) == 0 {
		t.Fatal("the pages mention no verb")
	}
	for _, m := range mentions {
		verb, args, err := Command().Find(strings.Fields(m[1]))
		if err == nil {
			err = verb.ParseFlags(args)
		}
		if err != nil {
			t.Errorf("%s: %v", m[0], err)
		} else if !verb.HasParent() {
			t.Errorf("%s: no such verb", m[0])
		}
	}
}

// handlerTransport passes requests to a handler without a network. If it is nil, the responses are lost.
type handlerTransport http.HandlerFunc

// RoundTrip implements http.RoundTripper.
func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if h == nil {
		return nil, io.ErrUnexpectedEOF
	}
	w := httptest.NewRecorder()
	h(w, r)
	return w.Result(), nil
}

// The command must not report a change as refused if the cluster has possibly accepted
// it.
func TestClusterReportsUnknownOutcomes(t *testing.T) {
	answers := map[string]http.HandlerFunc{
		"answer lost": nil,
		"a proxy":     func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) },
		"unknown": func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusGatewayTimeout)
			w.Write([]byte(`{"code":"outcome_unknown","detail":"who knows"}`))
		},
		"not done": func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusServiceUnavailable)
			w.Write([]byte(`{"code":"unavailable","detail":"no leader","retry_after_ms":1000}`))
		},
	}
	for name, answer := range answers {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				for _, dry := range []bool{false, true} {
					c := clusterCall{dryRun: dry}
					c.Nodes.AddrLists = []string{"127.0.0.1:0"}
					err := c.Runnable(func(ctx context.Context) error {
						c.Client.HTTPClient = &http.Client{Transport: handlerTransport(answer)}
						return c.addGroups(ctx)
					})(t.Context(), &cli.Call{Flags: new(pflag.FlagSet), Args: []string{"4"}})
					if err == nil || errors.Is(err, connect.ErrOutcomeUnknown) != (name != "not done" && !dry) {
						t.Errorf("dry %v: %v", dry, err)
					}
				}
			})
		})
	}
}

func TestChangesOfNodesNameTheNode(t *testing.T) {
	for _, kind := range []api.ChangeKind{api.AddNode, api.RemoveNode, api.DrainNode, api.UndrainNode, api.SetWeight, api.Repair} {
		if title := changeTitle(&api.Change{Kind: kind, Node: "n7"}); !strings.Contains(title, "n7") {
			t.Errorf("%s: %q", kind, title)
		}
	}
}

func TestProgressOnATerminal(t *testing.T) {
	views := []api.Change{
		{Kind: api.RemoveNode, Node: "n3", State: api.ChangeQueued},
		{Kind: api.RemoveNode, Node: "n3", State: api.ChangeRunning, Detail: "n4 catches up with group 2", Progress: api.Progress{Done: 3, Total: 8, Unit: api.ReplicaUnits}},
		{Kind: api.RemoveNode, Node: "n3", State: api.ChangeDone, Detail: strings.Repeat("ä", 99), Progress: api.Progress{Done: 9, Total: 8, Unit: api.ReplicaUnits}},
	}
	var out bytes.Buffer
	p := changeProgress{output: &out, isTerminal: true}
	for i := range views {
		p.showChange(&views[i])
	}
	p.clearLine()
	want := "\rremove n3: queued\x1b[K" +
		"\rremove n3: running, 3 of 8 replicas: n4 catches up with group 2\x1b[K" +
		"\rremove n3: done, 9 of 8 replicas: " + strings.Repeat("ä", 45) + "\x1b[K" +
		"\r\x1b[K"
	if out.String() != want {
		t.Errorf("drawn\n%q\nwant\n%q", &out, want)
	}
}
