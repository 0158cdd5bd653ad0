//go:build upgrade

package compat

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"lockd/internal/testing/javaclient"
	"lockd/internal/testing/proc"
)

func TestJavaAPI(t *testing.T) {
	t.Parallel()
	current := javaFacts(listJavaClasses(t, "../.."))
	released := javaFacts(listJavaClasses(t, proc.CommitSource(t, releaseCommit)))
	if released["lockd.LockdClient"] == "" {
		t.Fatalf("the classes of %s were not understood: %v", releaseName, released)
	}
	report(t, "java", differences(released, current))
}

// listJavaClasses returns what javap prints for the client of a source tree.
func listJavaClasses(t *testing.T, root string) string {
	t.Helper()
	classPath, err := javaclient.LibraryClassPath(root)
	if err != nil {
		t.Fatal(err)
	}
	classes, err := filepath.Glob(filepath.Join(filepath.SplitList(classPath)[0], "lockd", "*.class"))
	if err != nil {
		t.Fatal(err)
	}
	listing, err := exec.Command("javap", append([]string{"-protected", "-constants"}, classes...)...).CombinedOutput()
	if err != nil {
		t.Fatalf("javap: %v\n%s", err, listing)
	}
	return string(listing)
}

// javaFacts returns the declarations of the public classes in a listing of javap, and the signatures of their members.
func javaFacts(listing string) facts {
	f := facts{}
	class := "" // empty outside a public class
	for line := range strings.Lines(listing) {
		text := strings.Trim(line, " {;\n")
		switch {
		case strings.HasPrefix(line, "public "):
			name := text[strings.Index(text, "lockd."):]
			class = name[:strings.IndexAny(name+" ", " <")]
			f[class] = text
		case text == "}":
			class = ""
		case class != "":
			f[class+": "+text] = "present"
		}
	}
	return f
}

func TestJavaDifferences(t *testing.T) {
	const released = `Compiled from "A.java"
public class lockd.A<T> {
  public void kept();
  public int changed();
}
final class lockd.Hidden {
  public int changed();
}
public class lockd.B {
}
`
	current := strings.NewReplacer("int", "long", "public class lockd.B", "class lockd.B").Replace(released)
	checkLines(t, differences(javaFacts(released), javaFacts(current)),
		"lockd.A: public int changed(): present -> removed", "lockd.B: public class lockd.B -> removed")
}
