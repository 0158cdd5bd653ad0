//go:build maven

// Package java_test tests the Java client as Maven installs it. The JUnit tests are in src/test.
package java_test

import (
	"archive/zip"
	"crypto/rand"
	"encoding/xml"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"lockd/internal/access"
	"lockd/internal/testing/javaclient"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
	"lockd/internal/testing/testenv"
)

func TestMain(m *testing.M) {
	testenv.UnsetLockdVariables()
	code := m.Run()
	if err := proc.RemoveBinary(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

// install commits the working tree's client to a local repository, installs it from a clone, and builds testdata/app.
// The installation runs the JUnit tests, so CI needs no other build for them. They then run on the newest JDK too.
const install = `
export GIT_CONFIG_GLOBAL=/dev/null GIT_CONFIG_NOSYSTEM=1 MAVEN_OPTS=-XX:TieredStopAtLevel=1
git init -q --bare -b main remote.git
git --git-dir=remote.git --work-tree="$CHECKOUT" add client/java
git --git-dir=remote.git --work-tree="$CHECKOUT" -c user.name=test -c user.email=test@example.com commit -q -m lockd
git clone -q "file://$PWD/remote.git" lockd
cp -r lockd/client/java/testdata/app app

set -- --batch-mode --quiet --settings lockd/client/java/debian-settings.xml -Dmaven.repo.local="$PWD/repository"
mvn "$@" -f lockd/client/java -Djvm="$OLDEST_JAVA" install
[ "$NEWEST_JAVA" = "$OLDEST_JAVA" ] || mvn "$@" -f lockd/client/java -Djvm="$NEWEST_JAVA" surefire:test
rm -r lockd/client/java/target
mvn "$@" -f app -Dlockd.version="$VERSION" package
`

// A project outside the checkout gets the library from a git URL, without a network, and uses a secured cluster.
func TestInstalledPackage(t *testing.T) {
	var pom struct {
		Version string `xml:"version"`
	}
	if err := xml.Unmarshal([]byte(manual.Read(t, "client/java/pom.xml")), &pom); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	run(t, dir, append(javaVariables(t), "CHECKOUT="+manual.Root(t), "VERSION="+pom.Version), "sh", "-ec", install)

	t.Run("jars", func(t *testing.T) {
		base := filepath.Join(dir, "repository/lockd/lockd-client", pom.Version, "lockd-client-"+pom.Version)
		for _, c := range []struct{ suffix, file, text string }{
			{".jar", "META-INF/MANIFEST.MF", "Automatic-Module-Name: lockd"},
			{"-sources.jar", "lockd/LockdClient.java", "class LockdClient"},
			{"-javadoc.jar", "lockd/lockd/LockdClient.html", "runJob"},
		} {
			if !strings.Contains(readFromJar(t, base+c.suffix, c.file), c.text) {
				t.Errorf("%s in %s does not contain %q", c.file, base+c.suffix, c.text)
			}
		}
	})

	ca := testca.New(t)
	env, tokenFile := startSecuredCluster(t, ca)
	user := testca.WriteFiles(t, t.TempDir(), ca.Issue(testca.Request{DNSNames: []string{"user.test"}}), ca)
	const success = "holder: true\nreleased: true\njob: true\n"
	for _, c := range []struct {
		name        string
		credentials []string
		want        string
	}{
		{"token", []string{"LOCKD_TOKEN_FILE=" + tokenFile}, success},
		{"certificate", []string{"LOCKD_CLIENT_CERT=" + user.Certificate, "LOCKD_CLIENT_KEY=" + user.Key}, success},
		{"anonymous", nil, "refused: unauthenticated\n"},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := run(t, dir, append(c.credentials, env...),
				"java", "-XX:TieredStopAtLevel=1", "-jar", "app/target/app-1.jar", c.name)
			if got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

// javaVariables names the JVMs for the JUnit tests.
func javaVariables(t *testing.T) []string {
	const oldest = 17
	commands, err := javaclient.InstalledJDKs()
	if err != nil {
		t.Fatal(err)
	}
	if commands[oldest] == "" {
		t.Fatalf("Java %d is not among %v: name its home in %s", oldest, commands, javaclient.JDKsVariable)
	}
	newest := slices.Max(slices.Collect(maps.Keys(commands)))
	t.Logf("the JUnit tests run on Java %d, and the newest JDK is %d", oldest, newest)
	return []string{"OLDEST_JAVA=" + commands[oldest], "NEWEST_JAVA=" + commands[newest]}
}

// startSecuredCluster starts three nodes with TLS, which let in a token and the certificate of user.test. It returns
// the variables for their addresses and CA.
func startSecuredCluster(t *testing.T, ca *testca.Authority) (env []string, tokenFile string) {
	const peerName = "spiffe://test/lockd"
	cluster := proc.NewCluster(t, proc.Options{NodeCount: 3, ArgsFor: func(node string) []string {
		f := testca.WriteFiles(t, t.TempDir(), ca.Issue(testca.Request{URIs: []string{peerName + "/" + node}}), ca)
		return []string{
			"--secure", "--tls-cert", f.Certificate, "--tls-key", f.Key, "--client-ca", f.Authorities,
			"--peer-cert", f.Certificate, "--peer-key", f.Key, "--peer-ca", f.Authorities,
			"--peer-names", peerName + "/*", "--create-until", proc.CreateUntil(),
		}
	}})
	var random [access.TokenRandomBytes]byte
	rand.Read(random[:])
	token, _, _ := access.NewToken(random)
	for _, n := range cluster.Nodes { // any of them may create the cluster, with its own token as the first
		if err := os.MkdirAll(n.DataDir, 0o700); err != nil {
			t.Fatal(err)
		}
		tokenFile = filepath.Join(n.DataDir, "admin.token")
		if err := os.WriteFile(tokenFile, []byte(token+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		n.Start()
	}
	addresses := strings.ReplaceAll(strings.Join(cluster.NodeURLs(), ","), "http://", "https://")
	caFile := ca.File()
	succeeds := func(args ...string) bool {
		return exec.Command(proc.BuildBinary(t), append(args, "--cacert", caFile)...).Run() == nil
	}
	proc.Eventually(t, proc.Patience, "the certificate's name gets its rule", func() bool {
		return succeeds("access", "allow", "user.test", "lock", "--addr", addresses, "--token-file", tokenFile)
	})
	return []string{"LOCKD_ADDR=" + addresses, "LOCKD_CACERT=" + caFile}, tokenFile
}

func run(t *testing.T, dir string, env []string, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), env...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", program, err, output, &stderr)
	}
	return string(output)
}

func readFromJar(t *testing.T, jar, name string) string {
	t.Helper()
	archive, err := zip.OpenReader(jar)
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	text, err := fs.ReadFile(archive, name)
	if err != nil {
		t.Fatalf("%s: %v", jar, err)
	}
	return string(text)
}
