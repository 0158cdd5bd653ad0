//go:build curl

package e2e

import (
	"strings"
	"testing"

	"lockd/internal/testing/manual"
)

// newUserModule creates a module for the first release of its Go version, and enters it.
const newUserModule = `
mkdir app
cd app
printf 'module app\n\ngo 1.26.0\n' >go.mod
cat >main.go <<'END'
package main

import (
	"context"
	"fmt"

	"lockd/client"
)

func main() {
	l, err := client.New().Lock(context.Background(), client.Exclusive("jobs/nightly"))
	if err != nil {
		panic(err)
	}
	fmt.Println("unlocked:", l.Unlock())
}
END
`

// publishRepository commits the working tree to a local repository, which git then uses for the page's URL. The go
// command tries https first, and git may use no protocol that leaves this machine.
const publishRepository = `
export GIT_CONFIG_GLOBAL=$PWD/gitconfig GIT_CONFIG_NOSYSTEM=1
git config --global user.name test
git config --global user.email test@example.com
git config --global protocol.allow never
git config --global protocol.file.allow always
git config --global "url.file://$PWD/remote/.insteadOf" https://git.example.com/infra/
git init -q --bare -b main remote/lockd.git
git --git-dir=remote/lockd.git --work-tree="$checkout" add -A
git --git-dir=remote/lockd.git --work-tree="$checkout" commit -q -m lockd
`

// isolateGo gives the go command an empty module cache, which it can fill only from the real one and from git.
const isolateGo = `
cache=$(go env GOMODCACHE)
export GOPROXY=file://$cache/cache/download GOSUMDB=off GOMODCACHE=$PWD/modules
export GOFLAGS="$(go env GOFLAGS) -modcacherw -buildvcs=false"
`

// Both ways to install the client give a program that takes a lock, and leave the user's Go version alone.
func TestGoClientPageInstall(t *testing.T) {
	t.Parallel()
	blocks := manual.Blocks(t, "docs/clients.md", "Go")
	for i, prepare := range []string{publishRepository, `ln -sfn "$checkout" lockd`} {
		shell := newNodeShell(t)
		serveInBackground(shell, "lockd serve", "")
		shell.Script("mkdir work; cd work; checkout='" + manual.Root(t) + "'")
		shell.Script(isolateGo + prepare + newUserModule)
		shell.Run(blocks[i])
		if output, _ := shell.Script("go run ."); output != "unlocked: <nil>\n" {
			t.Errorf("line %d: the program prints %q", blocks[i].Line, output)
		}
		goMod, _ := shell.Script("cat go.mod")
		if !strings.Contains(goMod, "\ngo 1.26.0\n") || strings.Contains(goMod, "toolchain") {
			t.Errorf("line %d: lockd forces a patch release of Go on its users:\n%s", blocks[i].Line, goMod)
		}
	}
}
