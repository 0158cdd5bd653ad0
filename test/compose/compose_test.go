//go:build docker

// Package compose tests docker-compose.yml unchanged, with images that are built on this
// machine. No registry is needed.
package compose

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

const project = "lockdtest"

// patience only guards against hanging.
const patience = 2 * time.Minute

// builtImages has the tags of the images that this process has built. The tests share them, so a test builds its images
// before it calls t.Parallel.
var builtImages = map[string]bool{}

const (
	lockdImage      = "lockd:latest"
	prometheusImage = "prom/prometheus:v3.17.1"
)

// run runs a command in the root of the repository and returns its output.
func run(t *testing.T, name string, args ...string) string {
	t.Helper()
	cmd := exec.Command(name, args...)
	cmd.Dir = "../.."
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Run(); err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out.String())
	}
	return strings.TrimSpace(out.String())
}

// startCluster starts the nodes of docker-compose.yml, and returns their published URLs.
func startCluster(t *testing.T) []string {
	t.Helper()
	buildLockdImage(t)
	buildPrometheusImage(t)
	// The Dockerfile's first stage needs a registry, so the images above take the place of --build.
	// Debian has only the older command.
	up := strings.NewReplacer("docker compose", "docker-compose", "--build", "--no-build").
		Replace(manual.Blocks(t, "docs/install.md", "Docker Compose")[0].Text())
	run(t, "env", "COMPOSE_PROJECT_NAME="+project, "bash", "-ec", up)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(run(t, "docker-compose", "-p", project, "logs", "--tail=40"))
		}
		run(t, "docker-compose", "-p", project, "down", "--volumes", "--timeout", "0")
	})
	urls := []string{"http://127.0.0.1:8081", "http://127.0.0.1:8082", "http://127.0.0.1:8083"}
	for _, url := range urls {
		proc.Eventually(t, patience, url+" is ready", func() bool { return proc.GetJSON(url, "/readyz").StatusCode == 200 })
	}
	return urls
}

// docker-compose.yml has fixed ports, so no other parallel test may start it.
func TestComposeClusterSurvivesALeaderAndAVolume(t *testing.T) {
	buildLockdImage(t)
	buildPrometheusImage(t)
	t.Parallel()
	urls := startCluster(t)

	const acquire = "/v1/namespaces/jobs/locks/deploy/acquire"
	got := proc.PostJSON(urls[0], acquire, map[string]any{"ttl": "1h", "owner": "n1's client"}).RequireStatus(t, 200)
	awaitTargets(t, 3)
	awaitAlerts(t)
	runbook := run(t, "curl", "-fsS", "http://127.0.0.1:9090/user/runbook.html")
	if !strings.Contains(runbook, `id="lockdnoleader"`) {
		t.Errorf("Prometheus does not serve the runbook: %s", runbook)
	}
	// Only now, because the first check takes an interval, which has passed while Prometheus started.
	proc.Eventually(t, patience, "docker reports healthy nodes", func() bool {
		healthy := run(t, "docker", "ps", "--quiet", "--filter", "health=healthy",
			"--filter", "label=com.docker.compose.project="+project)
		return len(strings.Fields(healthy)) == 3
	})

	var leader string
	proc.Eventually(t, patience, "the lock has a leader", func() bool {
		leader = proc.LeaderOfNamespace(urls[0], "jobs")
		return leader != ""
	})
	container := run(t, "docker-compose", "-p", project, "ps", "-q", leader)
	run(t, "docker", "kill", container)
	alive := urls[1]
	if leader == "n2" {
		alive = urls[2]
	}
	proc.Eventually(t, patience, "the lock is still held, as another node sees it", func() bool {
		a := proc.GetJSON(alive, "/v1/namespaces/jobs/locks/deploy")
		return a.StatusCode == 200 && a.Body["held"] == true && a.NumberField("last_token") == got.NumberField("token")
	})
	if a := proc.PostJSON(alive, acquire, nil); a.StatusCode != 409 {
		t.Errorf("a second acquire: %d %s, want 409 lock_held", a.StatusCode, a.ProblemCode)
	}
	run(t, "docker", "start", container)
	awaitTargets(t, 3)

	run(t, "docker-compose", "-p", project, "kill", "n3")
	run(t, "docker-compose", "-p", project, "rm", "--force", "n3")
	run(t, "docker", "volume", "rm", project+"_n3")
	run(t, "docker-compose", "-p", project, "up", "-d", "--no-build", "n3")
	proc.Eventually(t, patience, "n3 is ready with an empty volume", func() bool {
		return proc.GetJSON(urls[2], "/readyz").StatusCode == 200
	})
	run(t, "docker-compose", "-p", project, "kill", "n1") // the majority now needs n3
	proc.Eventually(t, patience, "the lock is still held, as n3 sees it", func() bool {
		a := proc.GetJSON(urls[2], "/v1/namespaces/jobs/locks/deploy")
		return a.StatusCode == 200 && a.Body["held"] == true && a.NumberField("last_token") == got.NumberField("token")
	})
}

func buildLockdImage(t *testing.T) {
	t.Helper()
	if !builtImages[lockdImage] {
		buildLockdImageWithCA(t, lockdImage, nil)
	}
}

// buildLockdImageWithCA builds the last stage of the Dockerfile. This machine stands for the first stage, with one more
// CA among its own.
func buildLockdImageWithCA(t *testing.T, tag string, ca []byte) {
	t.Helper()
	first, last, found := strings.Cut(manual.Read(t, "Dockerfile"), "\nFROM scratch\n")
	if !found {
		t.Fatal("the Dockerfile's last stage is not FROM scratch")
	}
	dir := t.TempDir()
	for _, m := range regexp.MustCompile(`(?m)^RUN (.*/out/.*)$`).FindAllStringSubmatch(first, -1) {
		run(t, "sh", "-ec", "umask 022; "+strings.ReplaceAll(m[1], "/out/", dir+"/out/"))
	}
	const addCA = `cp -L --parents --no-preserve=mode "$1" "$2"; printf %s "$3" >>"$2$1"`
	run(t, "sh", "-ec", "umask 022; "+addCA, "sh", "/etc/ssl/certs/ca-certificates.crt", dir, string(ca))
	buildImage(t, dir, tag, "FROM scratch\n"+strings.ReplaceAll(last, "--from=build ", ""))
}

// buildPrometheusImage builds the image from the binary of the Debian package.
func buildPrometheusImage(t *testing.T) {
	t.Helper()
	if builtImages[prometheusImage] {
		return
	}
	prom := t.TempDir()
	script := `set -e
mkdir -p "$1/root/etc/prometheus" "$1/root/prometheus" "$1/root/tmp"
for f in $(command -v prometheus) $(ldd "$(command -v prometheus)" | grep -o '/[^ ]*'); do
  cp -L --parents "$f" "$1/root"
done`
	run(t, "bash", "-c", script, "bash", prom)
	buildImage(t, prom, prometheusImage, "FROM scratch\nCOPY root /\nENTRYPOINT [\"/usr/bin/prometheus\"]\n")
}

func buildImage(t *testing.T, dir, tag, dockerfile string) {
	t.Helper()
	file := filepath.Join(dir, "Dockerfile")
	if err := os.WriteFile(file, []byte(dockerfile), 0o644); err != nil {
		t.Fatal(err)
	}
	run(t, "docker", "build", "-q", "-t", tag, "-f", file, dir)
	builtImages[tag] = true
}

// TestComposeProfileOfGrafana checks only the file: the image of Grafana comes from a registry.
func TestComposeProfileOfGrafana(t *testing.T) {
	config := run(t, "docker-compose", "--profile", "grafana", "config")
	mounts := regexp.MustCompile(`(?m)^ +- (/.*\.\w+):/.*:ro$`).FindAllStringSubmatch(config, -1)
	if len(mounts) != 5 {
		t.Errorf("%d files are mounted, want two for Prometheus and three for Grafana:\n%s", len(mounts), config)
	}
	for _, m := range mounts {
		if info, err := os.Stat(m[1]); err != nil || !info.Mode().IsRegular() {
			t.Errorf("%s is mounted, and is no file: %v", m[1], err)
		}
	}
}

// Current Compose builds all services at once, and can refuse the second export of a tag.
func TestComposeBuildsOneImageAndPinsTheOthers(t *testing.T) {
	config := run(t, "docker-compose", "--profile", "grafana", "config")
	if builds := strings.Count(config, "\n    build:"); builds != 1 {
		t.Errorf("%d services build, want one", builds)
	}
	for _, m := range regexp.MustCompile(`(?m)^    image: (\S+)`).FindAllStringSubmatch(config, -1) {
		if image := m[1]; image != lockdImage && !regexp.MustCompile(`:v?\d+\.\d+\.\d+$`).MatchString(image) {
			t.Errorf("%s names no release", image)
		}
	}
}

// awaitTargets waits until Prometheus scrapes the given number of nodes.
func awaitTargets(t *testing.T, want int) {
	t.Helper()
	proc.Eventually(t, patience, fmt.Sprintf("Prometheus sees %d targets up", want), func() bool {
		targets, _ := askPrometheus("targets")["activeTargets"].([]any)
		up := 0
		for _, target := range targets {
			if target.(map[string]any)["health"] == "up" {
				up++
			}
		}
		return up == want
	})
}

// awaitAlerts waits until Prometheus has evaluated its alerts without an error.
func awaitAlerts(t *testing.T) {
	t.Helper()
	proc.Eventually(t, patience, "Prometheus evaluates the alerts", func() bool {
		groups, _ := askPrometheus("rules")["groups"].([]any)
		if len(groups) != 1 {
			return false
		}
		rules := groups[0].(map[string]any)["rules"].([]any)
		return len(rules) > 0 && !slices.ContainsFunc(rules, func(r any) bool { return r.(map[string]any)["health"] != "ok" })
	})
}

// askPrometheus returns "data" of an answer, or nil.
func askPrometheus(path string) map[string]any {
	data, _ := proc.GetJSON("http://127.0.0.1:9090", "/api/v1/"+path).Body["data"].(map[string]any)
	return data
}
