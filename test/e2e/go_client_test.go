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
printf 'module app\n\ngo 1.27.0\n' >go.mod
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

// linkCheckout puts the checkout beside the user's module.
const linkCheckout = `ln -sfn "$checkout" lockd`

// isolateGo gives the go command an empty module cache, which it can fill only from the real one and from git.
const isolateGo = `
cache=$(go env GOMODCACHE)
export GOPROXY=file://$cache/cache/download GOSUMDB=off GOMODCACHE=$PWD/modules
export GOFLAGS="$(go env GOFLAGS) -modcacherw -buildvcs=false"
`

// saveGoProgram saves the guide's whole program in the working directory, and returns the block that runs it.
func saveGoProgram(t *testing.T, shell *manual.Shell) (run *manual.Block) {
	blocks := manual.Blocks(t, "docs/go.md", "A whole program")
	shell.Script("cat >main.go <<'END'\n" + blocks[0].Text() + "END")
	return blocks[1]
}

// After each way to install the client, the guide's program prints what the guide shows. None changes the user's Go
// version.
func TestGoClientPageInstall(t *testing.T) {
	t.Parallel()
	blocks := manual.Blocks(t, "docs/go.md", "Install")
	for i, prepare := range []string{linkCheckout, publishRepository, linkCheckout} {
		shell := newNodeShell(t)
		serveInBackground(shell, "lockd serve", "")
		shell.Script("mkdir work; cd work; checkout='" + manual.Root(t) + "'")
		shell.Script(isolateGo + prepare + newUserModule)
		shell.Run(blocks[i])
		shell.Run(saveGoProgram(t, shell))
		history, _ := shell.Script("lockd history reports/sales")
		wantInOutput(t, history, "released")
		goMod, _ := shell.Script("cat go.mod")
		if !strings.Contains(goMod, "\ngo 1.27.0\n") || strings.Contains(goMod, "toolchain") {
			t.Errorf("line %d: lockd forces a patch release of Go on its users:\n%s", blocks[i].Line, goMod)
		}
	}
}

// The guide's first way needs no network, and leaves alone an old version of one of the server's dependencies.
func TestGoClientCopyRaisesNoVersion(t *testing.T) {
	t.Parallel()
	shell := manual.NewShell(t, "/bin/false", "checkout="+manual.Root(t)) // nothing here runs lockd
	shell.Script(isolateGo + "export GOPROXY=off\n" + linkCheckout + newUserModule)
	shell.Script(`
mkdir ../grpc
echo 'module google.golang.org/grpc' >../grpc/go.mod
echo 'package grpc' >../grpc/grpc.go
go mod edit -require google.golang.org/grpc@v1.0.0 -replace google.golang.org/grpc=../grpc
cat >main.go <<'END'
package main

import (_ "google.golang.org/grpc"; _ "lockd/api"; "lockd/client"; _ "lockd/client/fence")

func main() { client.New() }
END`)
	shell.Run(manual.Parse("docs/go.md", manual.Read(t, "docs/go.md"))[0])

	// An upgrade removes the files that the client no longer has.
	shell.Script("echo outdated >third_party/lockd/client/gone.go; ../lockd/deploy/go-client.sh third_party/lockd")
	shell.Script("go mod tidy && go build")
	modules, _ := shell.Script(`go list -m -f '{{.Path}}{{if ne .Path "lockd"}}@{{.Version}}{{end}}' all`)
	if got, want := strings.Join(strings.Fields(modules), " "), "app@ google.golang.org/grpc@v1.0.0 lockd"; got != want {
		t.Errorf("the program has the modules %q, want %q", got, want)
	}

	shell.Script("mkdir client; touch client/own.go")
	wantRefused(t, shell, "../lockd/deploy/go-client.sh .", "neither empty nor an earlier copy")
	shell.Script("test -e client/own.go && grep -q 'module app' go.mod")
}

// The directory that the guide links to lets its program into a secured cluster.
func TestGoClientPageConnect(t *testing.T) {
	t.Parallel()
	shell := newNodeShell(t)
	serveInBackground(shell, "lockd serve --secure", "--secure")
	blocks := manual.Blocks(t, "docs/connect.md", "A secured cluster")
	shell.Script(blocks[0].Text())

	shell.Script("mkdir work; cd work; ln -s '" + manual.Root(t) + "' lockd" + newUserModule)
	shell.Script("mv ../../reports .")
	shell.Script("export GOPROXY=off; go mod edit -replace lockd=../lockd -require lockd@v0.0.0")
	run := saveGoProgram(t, shell)
	shell.Script(`export GOFLAGS="$(go env GOFLAGS) -mod=mod -buildvcs=false"`)
	shell.Script("unset LOCKD_ADDR\n" + blocks[1].Text())
	shell.Run(run)
	wantRefused(t, shell, "rm reports/token; go run .", "token")
}
