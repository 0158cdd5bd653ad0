package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime/pprof"
	"strings"
	"syscall"

	"lockd/internal/testing/proc"
)

// buildWithProfiler builds lockd with testdata/profile.go, and returns the path of the binary.
func buildWithProfiler(h *harness) string {
	root, err := proc.RepositoryRoot()
	h.check(err)
	replacements, err := json.Marshal(map[string]map[string]string{"Replace": {
		filepath.Join(root, "cmd/lockd/compare_profile.go"): filepath.Join(root, "bench/compare/testdata/profile.go"),
	}})
	h.check(err)
	dir := h.TempDir()
	overlay, binary := filepath.Join(dir, "overlay.json"), filepath.Join(dir, "lockd")
	h.check(os.WriteFile(overlay, replacements, 0o644))
	h.run("go", "build", "-C", root, "-overlay", overlay, "-o", binary, "./cmd/lockd")
	return binary
}

// profilePrefix returns the start of the paths of a measurement's profiles. Each round replaces them.
func profilePrefix(o options, m measurement, s measuredServer) string {
	name := strings.NewReplacer("/", "-", " ", "-", ",", "").Replace(fmt.Sprint(m, "-", s.name))
	return filepath.Join(o.profileDir, name)
}

// profileOwnProcess starts a CPU profile of the workers. The returned function completes and saves it.
func profileOwnProcess(h *harness, prefix string) (save func()) {
	file, err := os.Create(prefix + "-client.pprof")
	h.check(err)
	h.check(pprof.StartCPUProfile(file))
	return func() {
		pprof.StopCPUProfile()
		h.check(file.Close())
	}
}

// profileNodes starts a CPU profile of each node. The returned function completes and saves them.
func profileNodes(h *harness, s measuredServer, prefix string) (save func()) {
	for _, id := range s.processIDs {
		h.check(syscall.Kill(id, syscall.SIGUSR1))
	}
	return func() {
		for _, id := range s.processIDs {
			h.check(syscall.Kill(id, syscall.SIGUSR2))
		}
		for _, n := range s.cluster.Nodes {
			var profile []byte
			proc.Eventually(h, proc.Patience, n.Name+" has written its profile", func() bool {
				var err error
				profile, err = os.ReadFile(n.DataDir + ".pprof")
				return err == nil
			})
			h.check(os.WriteFile(prefix+"-"+n.Name+".pprof", profile, 0o644))
			h.check(os.Remove(n.DataDir + ".pprof"))
		}
	}
}
