//go:build maven

package java_test

import (
	"testing"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// prepareGuide commits the working tree's client to a local repository, which git then uses for the guide's URL. Maven
// takes its dependencies from Debian's packages, and keeps them in a home directory of the test.
const prepareGuide = `
mkdir home
export HOME=$PWD/home GIT_CONFIG_GLOBAL=$PWD/gitconfig GIT_CONFIG_NOSYSTEM=1 MAVEN_OPTS=-XX:TieredStopAtLevel=1
git config --global user.name test
git config --global user.email test@example.com
git config --global protocol.allow never
git config --global protocol.file.allow always
git config --global "url.file://$PWD/remote/.insteadOf" https://git.example.com/infra/
git init -q --bare -b main remote/lockd.git
git --git-dir=remote/lockd.git --work-tree="$CHECKOUT" add client/java
git --git-dir=remote/lockd.git --work-tree="$CHECKOUT" commit -q -m lockd
mvn() {
  command mvn --batch-mode --quiet --settings "$CHECKOUT/client/java/debian-settings.xml" \
    -Dmaven.repo.local="$HOME/.m2/repository" "$@"
}
cd
`

// A reader installs the client as the guide says, and runs its program: first against an open node, and then against a
// secured one with the directory of docs/connect.md.
func TestGuide(t *testing.T) {
	shell := manual.NewShell(t, proc.BuildBinary(t), "CHECKOUT="+manual.Root(t))
	serve := func(flags string) {
		listen := proc.FreeAddress(t)
		shell.Script("export LOCKD_LISTEN=" + listen + " LOCKD_ADDR=" + listen + "\n" +
			"lockd serve --peer-listen " + proc.FreeAddress(t) + " " + flags + " &\n" +
			"until lockd health " + flags + "; do kill -0 $!; sleep 0.1; done")
	}
	shell.Script(prepareGuide)
	shell.Run(manual.Blocks(t, "docs/java.md", "Install")[0])
	program := manual.Blocks(t, "docs/java.md", "A whole program")
	shell.Script("cat >Report.java <<'END'\n" + program[0].Text() + "END")

	serve("")
	shell.Run(program[1])
	shell.Script("kill $!; wait $!; rm -r lockd-data")

	serve("--secure")
	connect := manual.Blocks(t, "docs/connect.md", "A secured cluster")
	shell.Run(connect[0])
	shell.Script("unset LOCKD_ADDR")
	shell.Run(connect[1])
	shell.Run(program[1])
}
