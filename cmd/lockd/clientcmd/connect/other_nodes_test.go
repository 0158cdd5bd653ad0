package connect

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/spf13/pflag"

	"lockd/api"
)

func TestOtherNodesAreOfTheSameCluster(t *testing.T) {
	view := api.Cluster{ID: "ours"}
	serve := func(cluster string) string {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/healthz" && r.Header.Get("Authorization") != "" {
				t.Error("a probe has the access token")
			}
			if cluster != "" {
				w.Header().Set("Lockd-Cluster", cluster)
			}
			if err := json.NewEncoder(w).Encode(view); err != nil {
				t.Error(err)
			}
		}))
		t.Cleanup(s.Close)
		view.Nodes = append(view.Nodes, api.Node{Listen: s.Listener.Addr().String()})
		return s.URL
	}
	ours := serve("ours")
	serve("")
	serve("theirs")
	t.Setenv("LOCKD_TOKEN", "lockd_secret")
	for _, tt := range []struct{ args, want []string }{
		{[]string{"--addr", ours}, []string{ours}},
		{[]string{"--addr", ours, "--ignore-leader-hints"}, nil},
	} {
		c, flags := &Command{CallTimeout: DefaultCallTimeout}, pflag.NewFlagSet("", pflag.ContinueOnError)
		c.BindFlags(flags)
		if err := flags.Parse(tt.args); err != nil {
			t.Fatal(err)
		}
		c.Client = c.Nodes.NewClient(func(text string) { t.Error(text) })
		if got := addressTexts(c.OtherNodes(t.Context())); !slices.Equal(got, tt.want) {
			t.Errorf("%q: %q, want %q", tt.args, got, tt.want)
		}
		isPassedOn := slices.Contains(c.Nodes.Environment(), "LOCKD_IGNORE_LEADER_HINTS=true")
		if want := tt.want == nil; !c.Client.IgnoreLeaderHints || isPassedOn != want {
			t.Errorf("%q: ignores hints: %v, passes that on: %v", tt.args, c.Client.IgnoreLeaderHints, isPassedOn)
		}
	}
}
