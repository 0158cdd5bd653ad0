//go:build docker

package compose

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"lockd/internal/testing/manual"
)

// scrapePod reads the metrics of a pod with the settings of deploy/kubernetes/podmonitor.yaml.
func scrapePod(t *testing.T, dir, pod string) string {
	t.Helper()
	type secretKey struct{ Name, Key string }
	var monitor struct {
		Spec struct {
			Endpoints []struct {
				Port, Scheme  string
				Authorization struct{ Credentials secretKey }
				TLS           struct {
					ServerName string `yaml:"serverName"`
					CA         struct{ Secret secretKey }
				} `yaml:"tlsConfig"`
			} `yaml:"podMetricsEndpoints"`
		}
	}
	if err := yaml.Unmarshal([]byte(manual.Read(t, "deploy/kubernetes/podmonitor.yaml")), &monitor); err != nil {
		t.Fatal(err)
	}
	if endpoints := monitor.Spec.Endpoints; len(endpoints) != 1 || endpoints[0].Port != "rest" {
		t.Fatalf("each pod must be scraped once, at its port rest: %+v", endpoints)
	}
	e := monitor.Spec.Endpoints[0]
	file := func(s secretKey) string { return filepath.Join(dir, "secrets", s.Name, s.Key) }
	return run(t, "curl", "-fsS", "--noproxy", "*", "--connect-to", "::"+run(t, "docker", "port", pod, "8080"),
		"--cacert", file(e.TLS.CA.Secret), "--oauth2-bearer", run(t, "cat", file(e.Authorization.Credentials)),
		e.Scheme+"://"+e.TLS.ServerName+":8080/metrics")
}

// There is no Kubernetes on CI. Docker runs the pods with the same environment, names, user and
// certificates, which the commands of docs/install.md make.
func TestPodsOfKubernetes(t *testing.T) {
	blocks := manual.Blocks(t, "docs/install.md", "Kubernetes")
	deploy, tokens, monitor := blocks[0], blocks[1], blocks[2]
	replaceVolume, restore, upgradeBesideBrokenPod := blocks[3], blocks[4], blocks[5]
	awaitTolerance := manual.Blocks(t, "docs/stability.md", "Rolling upgrade")[0]
	buildLockdImage(t)
	t.Parallel()
	k := newKubernetes(t)
	k.shell(deploy.Text())
	k.shell("chmod -R a+rX .")
	k.startPods(pods...)
	k.awaitPods()
	if token := k.shell(tokens.Text()); !strings.Contains(token, "lockd_") {
		t.Errorf("no token in %q", token)
	}
	k.shell(monitor.Text())
	k.lockd("lockd-0", "acquire --ttl 1h --owner survivor jobs/nightly")
	requireRecovery := func(pod string) {
		t.Helper()
		k.awaitPods()
		k.lockd(pod, "access recover")
		k.shell(`lockd() { docker exec ` + pod + ` /lockd "$@"; }` + "\n" + awaitTolerance.Text())
		if status := k.lockd(pod, "status jobs/nightly"); !strings.Contains(status, "survivor") {
			t.Fatalf("the lock was lost: %s", status)
		}
	}

	for _, pod := range slices.Backward(pods) { // a rolling update
		k.shell("kubectl delete pod/" + pod)
		requireRecovery(pod)
	}
	k.shell("kubectl scale statefulset lockd --replicas 0")
	k.startPods("lockd-2", "lockd-1", "lockd-0") // in this order, pods get each other's addresses
	requireRecovery("lockd-0")

	run(t, "docker", "stop", "lockd-0")
	k.shell(upgradeBesideBrokenPod.Text())
	requireRecovery("lockd-0")

	for range 2 {
		k.requireRefusalWithoutVolumes("lockd-1")
		k.shell(replaceVolume.Text())
		requireRecovery("lockd-1")
	}
	k.shell("kubectl delete pod/lockd-1")
	requireRecovery("lockd-1")

	k.shell("kubectl exec lockd-1 -- /lockd cluster backup - >lockd.zip")
	k.requireRefusalWithoutVolumes("lockd-1", "lockd-2")
	k.shell(restore.Text())
	requireRecovery("lockd-2")
	k.shell("kubectl delete pod/lockd-0")
	requireRecovery("lockd-0")

	dir := k.dir
	for _, name := range []string{"lockd", "lockd.default", "lockd.default.svc", "lockd.default.svc.cluster.local"} {
		run(t, "curl", "-fsS", "--noproxy", "*", "--connect-to", "::"+run(t, "docker", "port", "lockd-0", "8080"),
			"--cacert", filepath.Join(dir, "certificates", "ca.crt"),
			"--oauth2-bearer", run(t, "cat", filepath.Join(dir, "secrets", "lockd-metrics", "token")),
			"https://"+name+":8080/metrics")
	}
	for _, pod := range pods {
		if want := fmt.Sprintf("lockd_node_info{node=%q} 1", pod); !strings.Contains(scrapePod(t, dir, pod), want) {
			t.Errorf("no %s in the metrics of %s", want, pod)
		}
	}
}
