//go:build conformance

package conformance

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/testenv"
	"lockd/test/internal/adapter"
)

var adapterFlag = flag.String("conformance.adapter", "", "shell command of an adapter to test in place of lockd's own")

func TestMain(m *testing.M) {
	testenv.UnsetLockdVariables()
	status := m.Run()
	if err := proc.RemoveBinary(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		status = 1
	}
	os.Exit(status)
}

// A stage has the clusters on which scenarios run.
type stage struct {
	open, secured, encrypted *cluster
	// rotating is secured too. It has only leases with shortTTL, because a longer one would prevent a rotation of the
	// lease key with that grace period.
	rotating *cluster
}

func (st stage) play(t proc.T, sc scenario, commandLine []string, flaw fault) {
	c, stranger := st.open, st.secured
	if sc.isSecured {
		c, stranger = stranger, c
	}
	if sc.isEncrypted {
		c = st.encrypted
	}
	if sc.rotatesKey {
		c = st.rotating
	}
	s := newScene(t, c, stranger, commandLine, flaw)
	s.startsFirst = sc.isLong
	sc.run(s)
	if r := s.proxy.exposure.Load(); r != nil {
		t.Fatalf("the client has put a secret into a URL: %s %s", r.method, &r.url)
	}
}

// Every client passes every scenario, and wrong clients do not. The scenarios of waiters test R47.
func TestConformance(t *testing.T) {
	clients := make(map[string][]string)
	if *adapterFlag != "" {
		clients["custom"] = []string{"sh", "-c", *adapterFlag}
	} else {
		for _, c := range adapter.Clients {
			clients[string(c)] = c.CommandLine(t)
		}
	}
	st := stage{
		open: startOpenCluster(t), secured: startSecuredCluster(t), encrypted: startEncryptedCluster(t),
		rotating: startSecuredCluster(t),
	}
	if java, ok := clients[string(adapter.Java)]; ok {
		clients[string(adapter.Java)] = st.shareJavaClasses(t, java)
	}

	// Scenarios mostly wait, so all run at the same time. t.Parallel would allow only one for each CPU.
	var running, crowd sync.WaitGroup
	defer running.Wait()
	crowd.Add(1)
	defer crowd.Done() // once all have been started
	start := func(name string, sc scenario, test func(*testing.T)) {
		isInCrowd := !sc.needsCalm && !sc.isLong
		if testing.Short() && !isInCrowd {
			return
		}
		if isInCrowd {
			crowd.Add(1)
		}
		running.Go(func() {
			if isInCrowd {
				defer crowd.Done()
			} else if sc.needsCalm {
				crowd.Wait()
			}
			t.Run(name, test)
		})
	}
	for name, commandLine := range clients {
		for _, sc := range scenarios {
			if reason, ok := sc.exempt[adapter.Client(name)]; ok {
				t.Logf("%s does not meet %s: %s", name, sc.name, reason)
			} else if sc.appliesTo(adapter.Client(name)) {
				start(name+"/"+sc.name, sc, func(t *testing.T) { st.play(t, sc, commandLine, noFault) })
			}
		}
	}
	for name := range scripts {
		for _, sc := range scenarios {
			hasWhatItNeeds := name == "run-job" || !strings.HasPrefix(sc.name, "job-")
			if sc.isForScripts && hasWhatItNeeds && *adapterFlag == "" {
				start(name+"/"+sc.name, sc, func(t *testing.T) { st.play(t, sc, scriptCommandLine(t, name), noFault) })
			}
		}
	}
	if goClient, ok := clients[string(adapter.Go)]; ok && !testing.Short() {
		for _, sc := range scenarios {
			if !sc.appliesTo(adapter.Go) || sc.needsCalm {
				continue
			}
			flaw := withoutBatches(noFault)
			start("go-without-batches/"+sc.name, sc, func(t *testing.T) { st.play(t, sc, goClient, flaw) })
		}
		for _, wrong := range wrongClients {
			start("wrong/"+wrong.name, scenario{}, func(t *testing.T) { wrong.requireFailure(t, st, goClient) })
		}
	}
}
