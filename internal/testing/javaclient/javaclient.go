// Package javaclient compiles the Java client, and programs that use it, for tests. It needs a JDK and Debian's
// libgoogle-gson-java, so only tests behind a build tag may call it.
package javaclient

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"lockd/internal/testing/proc"
)

const gsonJar = "/usr/share/java/gson.jar"

// quickStart are flags for a JVM that starts often and does little, beside many others on a small machine.
var quickStart = []string{"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Xss256k"}

// CommandLine returns the command that runs a program, which is one source file whose class has no package.
func CommandLine(t proc.T, source string) []string {
	t.Helper()
	classPath, err := ClassPath(source)
	if err != nil {
		t.Fatal(err)
	}
	return commandLine(classPath, source)
}

// CommandLineWith is CommandLine with the client of the source tree at root, such as that of a release.
func CommandLineWith(t proc.T, root, source string) []string {
	t.Helper()
	library, err := LibraryClassPath(root)
	if err != nil {
		t.Fatal(err)
	}
	classPath, err := compile(library, []string{source})
	if err != nil {
		t.Fatal(err)
	}
	return commandLine(classPath, source)
}

// CommandLineWithJars is CommandLine with further libraries of Debian, named without their directory and extension.
func CommandLineWithJars(t proc.T, source string, jars []string) []string {
	t.Helper()
	classPath, err := currentClassPath()
	if err != nil {
		t.Fatal(err)
	}
	for _, jar := range jars {
		classPath += string(os.PathListSeparator) + filepath.Join(filepath.Dir(gsonJar), jar+".jar")
	}
	if classPath, err = compile(classPath, []string{source}); err != nil {
		t.Fatal(err)
	}
	return commandLine(classPath, source)
}

func commandLine(classPath, source string) []string {
	class := strings.TrimSuffix(filepath.Base(source), ".java")
	return slices.Concat([]string{"java"}, quickStart, []string{"-cp", classPath, class})
}

// ClassPath compiles source files, and returns a class path with them, the client and its dependency.
func ClassPath(sources ...string) (string, error) {
	library, err := currentClassPath()
	if err != nil || len(sources) == 0 {
		return library, err
	}
	return compile(library, sources)
}

var currentClassPath = sync.OnceValues(func() (string, error) {
	root, err := proc.RepositoryRoot()
	if err != nil {
		return "", err
	}
	return LibraryClassPath(root)
})

// LibraryClassPath compiles the client of the source tree at root. The class path has the directory of its classes
// first, and then its dependency.
func LibraryClassPath(root string) (string, error) {
	sources, err := filepath.Glob(filepath.Join(root, "client/java/src/main/java/lockd/*.java"))
	if err != nil {
		return "", err
	}
	return compile(gsonJar, sources)
}

// compile returns the class path with the classes of the sources added. It keeps them in the user's cache under a hash
// of their text, because javac takes seconds, and many test binaries need the same classes.
func compile(classPath string, sources []string) (string, error) {
	hash := sha256.New()
	fmt.Fprintln(hash, classPath)
	for _, name := range sources {
		text, err := os.ReadFile(name)
		if err != nil {
			return "", err
		}
		fmt.Fprintf(hash, "%s %d %s", filepath.Base(name), len(text), text)
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(cache, "lockd-java", fmt.Sprintf("%x", hash.Sum(nil)[:12]))
	if _, err := os.Stat(dir); err != nil {
		if err := compileTo(dir, classPath, sources); err != nil {
			return "", err
		}
	}
	return dir + string(os.PathListSeparator) + classPath, nil
}

// compileTo creates the directory only when it is complete, because another process may be doing the same.
func compileTo(dir, classPath string, sources []string) (err error) {
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return err
	}
	unfinished, err := os.MkdirTemp(filepath.Dir(dir), "unfinished-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(unfinished)) }()
	// The manifests of some of Debian's jars name optional ones, for which the check "path" would warn.
	flags := []string{
		"-J-XX:TieredStopAtLevel=1", "-Xlint:all,-path", "-Werror", "--release", "17", "-encoding", "UTF-8",
		"-cp", classPath, "-d", unfinished,
	}
	if output, err := exec.Command("javac", append(flags, sources...)...).CombinedOutput(); err != nil {
		return fmt.Errorf("javac: %w: %s", err, output)
	}
	if err := os.Rename(unfinished, dir); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	return nil
}
