//go:build docker

package compose

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"lockd/api"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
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

// installation is a cluster that a reader of docs/kubernetes.md operates.
type installation struct {
	kubernetes
	// The blocks of the manual:
	createCA, issueCertificates, apply, backUp, connect, monitor string
	replaceVolume, shrink, restore, upgradeBesideBrokenPod       string
	awaitTolerance                                               string
}

// There is no Kubernetes on CI. Docker runs the pods with the same environment, names, user and
// certificates, which the commands of docs/kubernetes.md make.
func TestPodsOfKubernetes(t *testing.T) {
	install := manual.Blocks(t, "docs/kubernetes.md", "Install")
	k := installation{
		createCA:               install[0].Text(),
		issueCertificates:      install[1].Text(),
		apply:                  install[2].Text(),
		backUp:                 install[3].Text(),
		connect:                manual.Blocks(t, "docs/kubernetes.md", "Connect your pods")[0].Text(),
		monitor:                manual.Blocks(t, "docs/kubernetes.md", "Monitor the cluster")[0].Text(),
		replaceVolume:          manual.Blocks(t, "docs/kubernetes.md", "Replace a lost volume")[0].Text(),
		shrink:                 manual.Blocks(t, "docs/kubernetes.md", "Shrink")[0].Text(),
		restore:                manual.Blocks(t, "docs/kubernetes.md", "Restore a backup")[0].Text(),
		upgradeBesideBrokenPod: manual.Blocks(t, "docs/kubernetes.md", "Upgrade")[0].Text(),
	}
	// Only the loop applies to pods. test/packaging runs the other steps of an upgrade.
	for _, step := range manual.Parse("docs/upgrade.md", manual.Read(t, "docs/upgrade.md")) {
		if strings.HasPrefix(step.Text(), "until ") {
			k.awaitTolerance = step.Text()
		}
	}
	if k.awaitTolerance == "" {
		t.Fatal("docs/upgrade.md has no loop that waits for a node")
	}
	buildLockdImage(t)
	t.Parallel()
	k.kubernetes = newKubernetes(t)
	k.install()
	k.restartPods()
	k.healVolumes()
	k.growToFive()
	k.restoreFive()
	k.shrinkToThree()
	k.checkMonitoring()
}

// requireRecovery waits for all pods, and checks the cluster through one of them.
func (k installation) requireRecovery(pod string) {
	k.t.Helper()
	k.shell("kubectl rollout status statefulset lockd")
	k.shell(`lockd() { docker exec ` + pod + ` /lockd "$@"; }` + "\n" + k.awaitTolerance)
	// The tolerance says nothing about a node whose replicas have moved away while it was down.
	proc.Eventually(k.t, patience, pod+" sees all nodes up", func() bool {
		return !slices.ContainsFunc(k.cluster(pod).Nodes, func(n api.Node) bool { return !n.Up })
	})
	if status := k.lockd(pod, "status jobs/nightly"); !strings.Contains(status, "survivor") {
		k.t.Fatalf("the lock was lost: %s", status)
	}
}

func (k installation) awaitZones() {
	k.t.Helper()
	proc.Eventually(k.t, patience, fmt.Sprint("the nodes have the zones ", k.zones), func() bool {
		return !slices.ContainsFunc(k.cluster("lockd-0").Nodes, func(n api.Node) bool { return n.Zone != k.zones[n.Name] })
	})
}

func (k installation) install() {
	k.shell(k.createCA)
	k.shell(k.issueCertificates)
	k.fail(k.createCA, "certificates") // a second CA would lock the clients out at the next renewal
	k.shell(k.apply)
	k.checkBackup()
	k.shell(k.connect)
	k.checkClientSecret()
	k.shell(k.monitor)
	k.shell(`token=$(kubectl exec lockd-0 -- /lockd access token survivor lock:jobs/nightly)
docker exec --env LOCKD_TOKEN="$token" lockd-0 /lockd acquire --ttl 1h --owner survivor jobs/nightly`)
	k.awaitZones() // none
}

// checkBackup also lets kubectl drop the end of its output and exit with 0, as the real one can on a slow network.
func (k installation) checkBackup() {
	k.shell(k.backUp)
	k.fail(`kubectl() { head -c -100 lockd.zip; }`+"\n"+k.backUp, "lockd.part")
	k.shell("unzip -tq lockd.zip")
}

// checkClientSecret runs a client that has nothing but the Secret. lockd-0 stands for the Service.
func (k installation) checkClientSecret() {
	ip := run(k.t, "docker", "inspect", "--format", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", "lockd-0")
	run(k.t, "docker", "run", "--rm", "--network", project, "--add-host", "lockd.default.svc:"+ip,
		"--volume", filepath.Join(k.dir, "secrets", "lockd-reports")+":/var/run/lockd:ro",
		"--env", "LOCKD_CLIENT_DIR=/var/run/lockd", lockdImage, "status", "reports/sales")
}

func (k installation) restartPods() {
	for i, pod := range allPods { // as after an upgrade of Kubernetes
		k.zones[pod] = fmt.Sprint("zone-", i%3)
	}
	k.setManifest()
	k.shell(k.apply)
	for _, pod := range slices.Backward(allPods[:3]) { // a rolling update
		k.shell("kubectl delete pod/" + pod)
		k.requireRecovery(pod)
	}
	k.awaitZones()

	k.shell("kubectl scale statefulset lockd --replicas 0")
	k.shell("for n in 2 1 0; do start_node lockd-$n; done") // in this order, pods get each other's addresses
	k.shell(k.apply)
	k.requireRecovery("lockd-0")

	run(k.t, "docker", "stop", "lockd-0")
	k.shell(k.upgradeBesideBrokenPod)
	k.requireRecovery("lockd-0")
}

func (k installation) healVolumes() {
	k.loseVolumes("lockd-1")
	k.requireRecovery("lockd-1")
	k.shell(k.replaceVolume)
	k.requireRecovery("lockd-1")

	// Two empty pods wait until an old volume returns, also if the startup probe restarts them meanwhile.
	k.loseVolumes("lockd-1", "lockd-2")
	k.awaitLog("lockd-1", "majority without")
	k.awaitLog("lockd-2", "majority without")
	run(k.t, "docker", "restart", "lockd-1")
	k.shell("delete_pod lockd-2; rm -r data-lockd-2; mv lost-lockd-2 data-lockd-2; start_node lockd-2")
	k.requireRecovery("lockd-1")
	k.shell("kubectl delete pod/lockd-1")
	k.requireRecovery("lockd-1")
	k.requirePods(3)
}

func (k installation) growToFive() {
	issue := strings.Replace(k.issueCertificates, "lockd-2;", "lockd-2 lockd-3 lockd-4;", 1)
	secret := k.shell("cksum secrets/lockd-certificates/*")
	k.shell("mv ca.key elsewhere")
	k.fail(issue, "ca.key")
	if k.shell("cksum secrets/lockd-certificates/*") != secret {
		k.t.Fatal("the Secret has changed, although no certificate was issued")
	}
	k.shell("mv elsewhere ca.key")
	k.shell(issue)

	k.shell("kubectl scale statefulset lockd --replicas 4")
	k.awaitLog("lockd-3", "is not among")
	k.shell("delete_pod lockd-3") // unlike the kubelet, Docker would restart it with the old list

	const last = "lockd-2=lockd-2.lockd-nodes:7080"
	k.setManifest("replicas: 3", "replicas: 5",
		last, last+",lockd-3=lockd-3.lockd-nodes:7080,lockd-4=lockd-4.lockd-nodes:7080")
	k.shell(k.apply)
	k.requirePods(5)
	k.requireRecovery("lockd-4")
	k.awaitZones()
}

func (k installation) restoreFive() {
	k.shell("kubectl exec lockd-4 -- /lockd cluster backup - >whole.zip; head -c -100 whole.zip >lockd.zip")
	k.fail(k.restore, "lockd.zip")
	k.requirePods(5)

	// lockd-3 and lockd-4 keep their volumes, and must not return with them.
	old := k.cluster("lockd-0").ID
	k.loseVolumes("lockd-0", "lockd-1", "lockd-2")
	k.shell("echo none >other; python3 -m zipfile -c lockd.zip other")
	k.fail(k.restore, "lockd restore") // leaves its pod and its volume behind
	k.shell("mv whole.zip lockd.zip")
	k.shell(k.restore)
	for _, pod := range allPods {
		k.requireRecovery(pod)
		if c := k.cluster(pod); c.ID == old || len(c.Nodes) != 5 {
			k.t.Fatalf("%s is in cluster %s of %d nodes; the old one was %s", pod, c.ID, len(c.Nodes), old)
		}
	}
	k.shell("kubectl delete pod/lockd-0")
	k.requireRecovery("lockd-0")
}

func (k installation) shrinkToThree() {
	// Without lockd-1, only one pod can go.
	run(k.t, "docker", "stop", "lockd-1")
	k.fail(k.shrink, "lockd-1 is down")
	k.requirePods(4)
	run(k.t, "docker", "start", "lockd-1")
	k.requireRecovery("lockd-0")
	k.shell(k.shrink)
	k.requirePods(3)

	k.shell(k.apply) // the manifest still has five pods, and nothing is left that keeps them out
	k.requirePods(5)

	// A removed pod stays out although it restarts, and returns with an empty volume.
	k.lockd("lockd-0", "cluster remove lockd-4")
	k.awaitLog("lockd-4", "this node was removed from the cluster")
	k.shell(strings.ReplaceAll(k.replaceVolume, "lockd-1", "lockd-4"))
	k.requireRecovery("lockd-4")
	k.shell(k.shrink)

	k.setManifest()
	k.shell(k.apply)
	k.shell("kubectl delete pod/lockd-0") // it gets the shorter list
	k.requireRecovery("lockd-0")
	k.fail(strings.Replace(k.shrink, "keep=3", "keep=2", 1), "each group is to have 3 replicas")
	k.requirePods(3)
}

func (k installation) checkMonitoring() {
	t, dir := k.t, k.dir
	for _, name := range []string{"lockd", "lockd.default", "lockd.default.svc", "lockd.default.svc.cluster.local"} {
		run(t, "curl", "-fsS", "--noproxy", "*", "--connect-to", "::"+run(t, "docker", "port", "lockd-0", "8080"),
			"--cacert", filepath.Join(dir, "certificates", "ca.crt"),
			"--oauth2-bearer", run(t, "cat", filepath.Join(dir, "secrets", "lockd-metrics", "token")),
			"https://"+name+":8080/metrics")
	}
	for _, pod := range allPods[:3] {
		if want := fmt.Sprintf("lockd_node_info{node=%q} 1", pod); !strings.Contains(scrapePod(t, dir, pod), want) {
			t.Errorf("no %s in the metrics of %s", want, pod)
		}
	}
}
