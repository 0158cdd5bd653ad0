package docs

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	"lockd/internal/testing/manual"
)

// sudoBeforeJob matches sudo with its options, in front of a command that holds a lock for a job.
var sudoBeforeJob = regexp.MustCompile(`sudo( -\S+)* \S*(lockd run|run-job|with-lock)`)

// sudo drops the variable that names a production cluster, and its PATH lacks the packaged scripts.
func TestSudoLinesReachTheCluster(t *testing.T) {
	pages, err := fs.Glob(os.DirFS(manual.Root(t)), "docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	const keeps = "sudo --preserve-env=LOCKD_CLIENT_DIR "
	count := 0
	for _, page := range append(pages, "README.md", "deploy/run-job", "deploy/with-lock") {
		text := strings.Join(strings.Fields(manual.Read(t, page)), " ")
		for _, line := range sudoBeforeJob.FindAllString(text, -1) {
			count++
			if line != keeps+"lockd run" && !strings.HasPrefix(line, keeps+"/usr/share/lockd/") {
				t.Errorf("%s: %q needs %q, and a script needs its whole path", page, line, keeps)
			}
		}
	}
	if count == 0 {
		t.Error("the pattern matches no line")
	}
}
