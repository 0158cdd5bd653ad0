package main

import (
	"context"
	"os"
	"os/exec"
	"time"

	"lockd/internal/testing/proc"
)

// measureRuns reports the median time of a process that runs "true" under a lock.
func measureRuns(ctx context.Context, h *harness, o options, m measurement, s measuredServer) []cost {
	ctx, cancel := context.WithTimeout(ctx, 2*proc.Patience)
	defer cancel()
	s.prepareLeaders(h)
	namespaces := []string{namespaceName(0)}
	if s.name == etcdName {
		defer compactEtcd(ctx, h, s)
	} else {
		namespaces = namespacesAcrossGroups(h, s, spreadNamespaces)
	}
	var millis []float64
	for i := range m.clients {
		cmd := lockCommand(ctx, o, s, namespaces[i%len(namespaces)]+"/job")
		began := time.Now()
		if output, err := cmd.CombinedOutput(); err != nil {
			h.Fatalf("%v: %v: %s", cmd, err, output)
		}
		millis = append(millis, 1000*time.Since(began).Seconds())
	}
	return []cost{{"`lockd run NAME -- true`; etcd by `etcdctl lock`", "ms", medianOf(millis)}}
}

func lockCommand(ctx context.Context, o options, s measuredServer, name string) *exec.Cmd {
	if s.name == etcdName {
		cmd := exec.CommandContext(ctx, o.etcdctl, "--endpoints", s.addrs[0], "lock", name, "--", "true")
		cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
		if s.ca != nil {
			cmd.Env = append(cmd.Env, "ETCDCTL_CACERT="+s.caFile, "ETCDCTL_USER="+etcdUser+":"+s.secret)
		}
		return cmd
	}
	binary := o.lockd
	if s.name == baselineName {
		binary = o.baseline
	}
	cmd := exec.CommandContext(ctx, binary, "run", name, "--", "true")
	cmd.Env = s.clientEnvironment()
	return cmd
}
