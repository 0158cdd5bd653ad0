//go:build conformance

package conformance

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"lockd/test/internal/adapter"
)

// shareJavaClasses returns a command line for the Java adapter that maps its classes from an archive. That saves each
// of over a hundred JVMs about a third of its CPU time.
func (st stage) shareJavaClasses(t *testing.T, commandLine []string) []string {
	dir := t.TempDir()
	commandLine = slices.Clone(commandLine)
	classPath := &commandLine[slices.Index(commandLine, "-cp")+1]
	*classPath = packDirectories(t, *classPath, dir)
	with := func(flag string) []string { return slices.Insert(slices.Clone(commandLine), 1, flag) }

	list, archive := filepath.Join(dir, "classes.txt"), "-XX:SharedArchiveFile="+filepath.Join(dir, "classes.jsa")
	st.play(t, scenario{run: func(s *scene) {
		c := s.startClient(longTTL)
		defer c.Stop()
		if err := s.acquire(c, adapter.Forever, s.lock).Release(s.ctx); err != nil {
			t.Fatalf("the Java client cannot release a lock: %v", err)
		}
	}}, with("-XX:DumpLoadedClassList="+list), noFault)

	dump := exec.Command("java", "-Xshare:dump", "-XX:SharedClassListFile="+list, archive, "-cp", *classPath)
	if output, err := dump.CombinedOutput(); err != nil {
		t.Fatalf("archive the classes of the Java client: %v: %s", err, output)
	}
	return with(archive)
}

// packDirectories replaces the directories of a class path by jars in dir, because a JVM archives no other classes.
func packDirectories(t *testing.T, classPath, dir string) string {
	entries := filepath.SplitList(classPath)
	for i, entry := range entries {
		if strings.HasSuffix(entry, ".jar") {
			continue
		}
		entries[i] = filepath.Join(dir, fmt.Sprint(i, ".jar"))
		var content bytes.Buffer
		jar := zip.NewWriter(&content)
		err := errors.Join(jar.AddFS(os.DirFS(entry)), jar.Close(), os.WriteFile(entries[i], content.Bytes(), 0o600))
		if err != nil {
			t.Fatal(err)
		}
	}
	return strings.Join(entries, string(os.PathListSeparator))
}
