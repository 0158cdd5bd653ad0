//go:build docker

package compose

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/testissuer"
)

// The issuer is added without --ca-file, so the login works only if the node finds the image's CAs. All commands run
// inside the image, by their name alone.
func TestLoginBackupAndRestoreInTheImage(t *testing.T) {
	const name = project + "-image"
	issuer := testissuer.NewTLS(t)
	buildLockdImageWithCA(t, name, issuer.CA())
	t.Parallel()
	t.Cleanup(func() { run(t, "docker", "rmi", name) })
	listen := proc.FreeAddress(t)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(run(t, "docker", "logs", "--tail", "40", name))
		}
		run(t, "docker", "rm", "--force", name)
		run(t, "docker", "volume", "rm", name)
	})
	start := func(dataDir, token string) {
		// The host's network, because the issuer listens on loopback.
		run(t, "docker", "run", "--detach", "--name", name, "--network", "host", "--volume", name+":/data",
			"--env", "LOCKD_DATA_DIR="+dataDir, "--env", "LOCKD_SECURE=true", "--env", "LOCKD_ADDR="+listen,
			"--env", "LOCKD_LISTEN="+listen, "--env", "LOCKD_PEER_LISTEN="+proc.FreeAddress(t), name)
		proc.Eventually(t, patience, "the node serves requests", func() bool {
			return exec.Command("docker", "exec", "--env", "LOCKD_TOKEN="+token, name, "lockd", "locks", "deploy").
				Run() == nil
		})
	}
	lockd := func(token, args string) string {
		t.Helper()
		command := []string{"exec", "--env", "LOCKD_TOKEN=" + token, name, "lockd"}
		return run(t, "docker", append(command, strings.Fields(args)...)...)
	}

	start("/data/old", "")
	lockd("", "access issuer add ci --audience lockd --url "+issuer.URL)
	lockd("", "access allow ci:job lock:deploy")
	jwt := issuer.JWT("job", time.Hour)
	lockd(jwt, "acquire --ttl 1h --owner survivor deploy/shop")
	lockd("", "cluster backup /tmp/lockd.zip")

	// An archive from standard input needs a temporary file.
	const pipe = `docker exec "$1" lockd cluster backup - >"$2"
docker exec --interactive "$1" lockd restore --from - --data-dir /data/new <"$2"`
	run(t, "sh", "-ec", pipe, "sh", name, filepath.Join(t.TempDir(), "lockd.zip"))
	run(t, "docker", "rm", "--force", name)
	start("/data/new", jwt)
	if status := lockd(jwt, "status deploy/shop"); !strings.Contains(status, "survivor") {
		t.Errorf("the restored node has lost the lock: %s", status)
	}
}
