//go:build docker

package compose

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"lockd/api"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// installation is a cluster that a reader of docs/kubernetes.md operates.
type installation struct {
	kubernetes
	// The blocks of the manual:
	createCAAndInstall, apply, connect, backUp, createMetricsToken, monitorValues string
	taint, replaceVolume, removeNodes, deleteVolumes, emptyPods, restore          string
	upgradeBesideBrokenPod, applyChart, takeOver, awaitTolerance                  string
}

// There is no Kubernetes on CI. Docker runs the chart's pods with the same environment, files, names and user.
func TestPodsOfKubernetes(t *testing.T) {
	monitor := manual.Blocks(t, "docs/kubernetes.md", "Monitor the cluster")
	shrink := manual.Blocks(t, "docs/kubernetes.md", "Shrink")
	restore := manual.Blocks(t, "docs/kubernetes.md", "Restore a backup")
	takeOver := manual.Blocks(t, "docs/kubernetes.md", "Let Helm take over")
	k := installation{
		createCAAndInstall:     manual.Blocks(t, "docs/kubernetes.md", "Install")[1].Text(),
		apply:                  manual.Blocks(t, "docs/kubernetes.md", "Change the values")[0].Text(),
		connect:                manual.Blocks(t, "docs/kubernetes.md", "Connect your pods")[0].Text(),
		backUp:                 manual.Blocks(t, "docs/kubernetes.md", "Back up")[0].Text(),
		createMetricsToken:     monitor[0].Text(),
		monitorValues:          monitor[1].Text(),
		taint:                  manual.Blocks(t, "docs/kubernetes.md", "When a machine dies")[0].Text(),
		replaceVolume:          manual.Blocks(t, "docs/kubernetes.md", "Replace a lost volume")[0].Text(),
		removeNodes:            shrink[0].Text(),
		deleteVolumes:          shrink[1].Text(),
		emptyPods:              restore[0].Text(),
		restore:                restore[1].Text(),
		upgradeBesideBrokenPod: manual.Blocks(t, "docs/kubernetes.md", "Upgrade")[0].Text(),
		applyChart:             takeOver[0].Text(),
		takeOver:               takeOver[1].Text(),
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

// setValues writes values.yaml. Docker has no API server, so the values lack the manual's issuer. test/kubernetes
// checks that the manual's rule fits its CronJob.
func (k installation) setValues(more ...string) {
	k.writeFile("values.yaml", "access: {allow: {}}\n"+strings.Join(more, "\n"))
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

// zoneOf returns the zone that restartPods gives to a pod.
func zoneOf(pod string) string { return fmt.Sprint("zone-", slices.Index(allPods, pod)%3) }

func (k installation) awaitZones() {
	k.t.Helper()
	proc.Eventually(k.t, patience, "the nodes have their zones", func() bool {
		return !slices.ContainsFunc(k.cluster("lockd-0").Nodes, func(n api.Node) bool { return n.Zone != zoneOf(n.Name) })
	})
}

func (k installation) install() {
	k.setValues()
	k.shell(k.createCAAndInstall)
	ca := k.shell("cksum lockd-ca/* secrets/lockd-ca/*")
	k.fail(k.createCAAndInstall, "lockd-ca")
	if k.shell("cksum lockd-ca/* secrets/lockd-ca/*") != ca {
		k.t.Fatal("the repeated commands have replaced the CA")
	}
	k.checkBackup()
	k.fail(k.emptyPods, "createUntil has not passed")
	k.requirePods(3)
	k.shell(k.connect)
	k.checkClientDirectory()
	k.shell(`token=$(kubectl exec lockd-0 -- /lockd access token survivor lock:jobs/nightly)
docker exec --env LOCKD_TOKEN="$token" lockd-0 /lockd acquire --ttl 1h --owner survivor jobs/nightly`)

	k.shell(k.createMetricsToken)
	k.setValues(k.monitorValues)
	k.shell(k.apply) // also ends the permission to create a cluster
	proc.Eventually(k.t, patience, "the running node has the declared token", func() bool {
		return strings.Contains(k.lockd("lockd-0", "access list"), "prometheus")
	})
}

// checkBackup also lets kubectl drop the end of its output and exit with 0, as the real one can on a slow network.
func (k installation) checkBackup() {
	k.shell(k.backUp)
	k.fail(`kubectl() { head -c -100 lockd.zip; }`+"\n"+k.backUp, "lockd.part")
	k.shell("unzip -tq lockd.zip")
}

// checkClientDirectory runs a client that has nothing but the manual's ConfigMap, and an access token in the place of
// its JWT. lockd-0 stands for the Service.
func (k installation) checkClientDirectory() {
	k.shell(`token=$(kubectl exec lockd-0 -- /lockd access token reports 'lock:reports/*')
store configmaps/lockd-client token <<<"$token"`)
	ip := run(k.t, "docker", "inspect", "--format", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", "lockd-0")
	run(k.t, "docker", "run", "--rm", "--network", project, "--add-host", "lockd.default.svc:"+ip,
		"--volume", filepath.Join(k.dir, "configmaps", "lockd-client")+":/var/run/lockd:ro",
		"--env", "LOCKD_CLIENT_DIR=/var/run/lockd", lockdImage, "status", "reports/sales")
}

func (k installation) restartPods() {
	for _, pod := range allPods { // as after an upgrade of Kubernetes
		k.writeFile(pod+".zone", zoneOf(pod))
	}
	k.shell(k.applyChart)
	k.shell(k.takeOver)
	for _, pod := range slices.Backward(allPods[:3]) { // a rolling update
		k.shell("kubectl delete pod/" + pod)
		k.requireRecovery(pod)
	}
	k.awaitZones()

	// In this order, the pods get each other's addresses.
	k.shell("for n in 0 1 2; do delete_pod lockd-$n; done; for n in 2 1 0; do start_pod lockd-$n; done")
	k.requireRecovery("lockd-0")

	run(k.t, "docker", "stop", "lockd-0")
	k.shell(k.upgradeBesideBrokenPod)
	k.requireRecovery("lockd-0")

	run(k.t, "docker", "kill", "lockd-2")
	k.shell(strings.Replace(k.taint, "MACHINE", "lockd-2", 1))
	k.requireRecovery("lockd-2")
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
	k.shell("delete_pod lockd-2; rm -r data-lockd-2; mv lost-lockd-2 data-lockd-2; start_pod lockd-2")
	k.requireRecovery("lockd-1")
	k.shell("kubectl delete pod/lockd-1")
	k.requireRecovery("lockd-1")
	k.requirePods(3)
}

func (k installation) growToFive() {
	k.setValues(k.monitorValues, "replicas: 5")
	k.shell(k.apply)
	k.requirePods(5)
	k.requireRecovery("lockd-4")
	k.awaitZones()
}

func (k installation) restoreFive() {
	k.shell("kubectl exec lockd-4 -- /lockd cluster backup - >whole.zip; head -c -100 whole.zip >lockd.zip")
	k.fail(k.emptyPods, "lockd.zip")
	k.requirePods(5)
	k.shell("mv whole.zip lockd.zip")

	// lockd-3 and lockd-4 keep their volumes, and must not return with them.
	old := k.cluster("lockd-0").ID
	k.loseVolumes("lockd-0", "lockd-1", "lockd-2")
	k.fail(k.restore, "lockd restore")
	k.shell(k.emptyPods)
	k.shell("helm upgrade lockd deploy/helm/lockd -f values.yaml") // as a controller would
	for _, pod := range allPods {
		k.awaitLog(pod, "create-until")
	}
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
	// A removed pod stays out although it restarts, and returns with an empty volume.
	k.lockd("lockd-0", "cluster remove lockd-4")
	k.awaitLog("lockd-4", "this node was removed from the cluster")
	k.shell(strings.ReplaceAll(k.replaceVolume, "lockd-1", "lockd-4"))
	k.requireRecovery("lockd-4")
	k.requirePods(5)

	k.shell(k.removeNodes)
	k.setValues(k.monitorValues)
	k.shell(k.apply)
	k.shell(k.deleteVolumes)
	k.requirePods(3)
	k.shell("kubectl delete pod/lockd-0") // it gets the shorter list
	k.requireRecovery("lockd-0")
}

// checkMonitoring reads the metrics with the settings of the PodMonitor, whose token the restore must have kept.
func (k installation) checkMonitoring() {
	type secretKey struct{ Name, Key string }
	var endpoints []struct {
		Port, Scheme  string
		Authorization struct{ Credentials secretKey }
		TLSConfig     struct {
			ServerName string
			CA         struct{ Secret secretKey }
		}
	}
	if err := json.Unmarshal([]byte(k.shell("object PodMonitor | jq .spec.podMetricsEndpoints")), &endpoints); err != nil {
		k.t.Fatal(err)
	}
	if len(endpoints) != 1 || endpoints[0].Port != "rest" {
		k.t.Fatalf("each pod must be scraped once, at its port rest: %+v", endpoints)
	}
	e := endpoints[0]
	file := func(s secretKey) string { return filepath.Join(k.dir, "secrets", s.Name, s.Key) }
	names := []string{e.TLSConfig.ServerName, "lockd.default", "lockd.default.svc", "lockd.default.svc.cluster.local"}
	for _, pod := range allPods[:3] {
		for _, name := range names {
			metrics := run(k.t, "curl", "-fsS", "--noproxy", "*", "--connect-to", "::"+run(k.t, "docker", "port", pod, "8080"),
				"--cacert", file(e.TLSConfig.CA.Secret), "--oauth2-bearer", run(k.t, "cat", file(e.Authorization.Credentials)),
				e.Scheme+"://"+name+":8080/metrics")
			if want := fmt.Sprintf("lockd_node_info{node=%q} 1", pod); !strings.Contains(metrics, want) {
				k.t.Errorf("no %s in the metrics of %s", want, pod)
			}
		}
	}
}
