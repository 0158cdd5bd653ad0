//go:build tools

package clientcmd_test

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
)

// These recipes are for work that runs behind ssh or in a database, where lockd run cannot stop it. They need sshd,
// git, less, Ansible, PostgreSQL and PgBouncer. Each test starts its own server on loopback.

// startServer runs a command until the test ends, and then stops it with a signal.
func (h *recipeHost) startServer(cmd *exec.Cmd, stop syscall.Signal) {
	h.t.Helper()
	logName := filepath.Base(cmd.Path) + ".log"
	log, err := os.Create(filepath.Join(h.dir, logName))
	if err != nil {
		h.t.Fatal(err)
	}
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() {
		signalTo(h.t, cmd.Process.Pid, stop)
		_ = cmd.Wait() // it may report the signal
		if h.t.Failed() {
			h.t.Logf("%s:\n%s", cmd.Path, h.readFile(logName))
		}
	})
}

// awaitSuccess repeats a script until it exits with 0.
func (h *recipeHost) awaitSuccess(script string) {
	h.t.Helper()
	proc.Eventually(h.t, hangTimeout, script, func() bool { return h.command("sh", "-c", script).Run() == nil })
}

// wrapProgram puts a wrapper in front of an installed program, so that its calls get the given variables and flags.
func (h *recipeHost) wrapProgram(name, variables, flags string) {
	h.t.Helper()
	program, err := exec.LookPath(name)
	if err != nil {
		h.t.Fatal(err)
	}
	h.writeFile(name, fmt.Sprintf("#!/bin/sh\n%s exec %s %s \"$@\"\n", variables, program, flags))
}

func freeLoopbackPort(t *testing.T) string {
	t.Helper()
	_, port, err := net.SplitHostPort(proc.FreeAddress(t))
	if err != nil {
		t.Fatal(err)
	}
	return port
}

// startSSHServer starts an sshd with new keys. "ssh web" then runs its command in the host's directory.
func (h *recipeHost) startSSHServer() {
	h.t.Helper()
	if os.Geteuid() == 0 {
		// As root, sshd needs this directory, which only its service would create.
		if err := os.MkdirAll("/run/sshd", 0o755); err != nil {
			h.t.Fatal(err)
		}
	}
	h.run(0, "for key in host_key user_key; do ssh-keygen -q -t ed25519 -N '' -f $key; done")
	port := freeLoopbackPort(h.t)
	h.writeFile("login", fmt.Sprintf(`#!/bin/sh
cd %[1]s && export HOME=%[1]s PATH=%[1]s:/usr/bin:/bin LOCKD_ADDR=%[2]s %[3]s=1
exec bash --norc -c "$SSH_ORIGINAL_COMMAND"
`, h.dir, h.node.Addr(), runMainVariable))
	h.writeFile("sshd_config", fmt.Sprintf(`ListenAddress 127.0.0.1:%[2]s
HostKey %[1]s/host_key
AuthorizedKeysFile %[1]s/user_key.pub
ForceCommand exec %[1]s/login
SetEnv HOME=%[1]s
PidFile none
StrictModes no
UsePAM no
PasswordAuthentication no
KbdInteractiveAuthentication no
PermitUserRC no
`, h.dir, port))
	h.writeFile("known_hosts", "[127.0.0.1]:"+port+" "+h.readFile("host_key.pub"))
	h.writeFile("ssh_config", fmt.Sprintf(`HostName 127.0.0.1
Port %[2]s
IdentityFile %[1]s/user_key
IdentitiesOnly yes
IdentityAgent none
UserKnownHostsFile %[1]s/known_hosts
BatchMode yes
LogLevel ERROR
`, h.dir, port))
	h.wrapProgram("ssh", "", "-F "+h.dir+"/ssh_config")
	h.startServer(h.command("/usr/sbin/sshd", "-D", "-e", "-f", h.dir+"/sshd_config"), syscall.SIGTERM)
	h.awaitSuccess("ssh web true")
}

// gatedDeployment logs its start, its end and any signal. Like one that has to clean up, it continues after a signal.
// It ends when the file "finish" exists, or when a failed test has removed its directory.
const gatedDeployment = `#!/bin/sh
exec >>steps 2>/dev/null
trap 'echo >signalled' HUP INT TERM
echo start
while [ -e deploy ] && [ ! -e finish ]; do sleep 0.05; done
echo end
`

func TestSSHRecipe(t *testing.T) {
	t.Parallel()
	blocks := blockTexts(t, 2, manual.Blocks(t, "docs/deployments.md", "Deploy through ssh"))
	const inTurn = "start\nend\nstart\nend\n"
	for _, tt := range []struct {
		name, line string
		// settled succeeds once the second deployment has got as far as it can beside the interrupted one.
		settled, want string
	}{
		{"lockd on the server", blocks[0], "[ -e signalled ] && lockd status production | grep WAITING", inTurn},
		{"flock on the server", blocks[1], `grep -e "-> FLOCK .*:$(stat -c %i deploy.lock) " /proc/locks`, inTurn},
		{"the line that the page warns of", "lockd run production -- ssh web ./deploy",
			"[ $(grep -c start steps) = 2 ]", "start\nstart\nend\nend\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			h := newRecipeHost(t)
			h.startSSHServer()
			h.writeFile("deploy", gatedDeployment)
			first := h.startJob(ctrlC, tt.line)
			h.awaitSuccess("grep start steps")
			second := h.startJob(ctrlC, tt.line)
			h.awaitQueue("production", 1)
			first.stop(ctrlC)
			first.awaitExit()
			h.awaitSuccess(tt.settled)
			h.writeFile("finish", "")
			output := second.awaitExit()
			h.awaitSuccess("[ $(grep -c end steps) = 2 ]")
			if steps := h.readFile("steps"); steps != tt.want {
				t.Errorf("the steps are %q, want %q\n%s", steps, tt.want, output)
			}
			h.wantFree("production")
		})
	}
}

// The terminal of ssh -tt makes git start a pager, at which nobody presses a key.
func TestSSHRecipeStartsNoPager(t *testing.T) {
	h := newRecipeHost(t)
	line := blockTexts(t, 2, manual.Blocks(t, "docs/deployments.md", "Deploy through ssh"))[0]
	h.run(0, `command -v less && git init -q &&
		git -c user.name=a -c user.email=a@example.com commit -q --allow-empty --no-gpg-sign -m "$(seq 500)"`)
	h.startSSHServer()
	h.writeFile("deploy", "#!/bin/sh\ngit log -1 && echo deployed\n")
	if output := h.startJob(cronOperator, line).awaitExit(); !strings.Contains(output, "deployed") {
		t.Error(output)
	}
	h.wantFree("production")
}

// newAnsibleHost has a playbook site.yml, which runs one task on the test's own sshd.
func newAnsibleHost(t *testing.T, task string) *recipeHost {
	h := newRecipeHost(t)
	h.startSSHServer()
	sockets, err := os.MkdirTemp("", "ssh") // the path of the host's directory can be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		// The idle ssh that --close has left would stay for a minute. One that was killed no longer responds.
		h.run(0, fmt.Sprintf(`for s in %[1]s/*; do ssh -S "$s" -O exit web; done; rm -r %[1]s`, sockets))
	})
	h.wrapProgram("ansible-playbook", fmt.Sprintf("LC_ALL=C.UTF-8 ANSIBLE_HOME=%[1]s ANSIBLE_REMOTE_TEMP=%[1]s "+
		"ANSIBLE_SSH_CONTROL_PATH_DIR=%[2]s ANSIBLE_PYTHON_INTERPRETER=/usr/bin/python3", h.dir, sockets), "-i web,")
	h.writeFile("site.yml", "- {hosts: all, gather_facts: false, tasks: ["+task+"]}\n")
	return h
}

func TestAnsibleRecipe(t *testing.T) {
	t.Parallel()
	recipe := blockTexts(t, 1, manual.Blocks(t, "docs/deployments.md", "Ansible"))[0]
	for name, tt := range map[string]struct {
		line   string
		status int
		want   string
	}{
		"as written":      {recipe, 0, "succeeded"},
		"without --close": {strings.Replace(recipe, "--close", "--grace 100ms", 1), 143, "failed"},
	} {
		t.Run(name, func(t *testing.T) {
			h := newAnsibleHost(t, "raw: touch deployed")
			h.run(tt.status, tt.line)
			h.run(0, "test -e deployed")
			if history := h.run(0, "lockd history production"); !strings.Contains(history, tt.want) {
				t.Errorf("the history lacks %q:\n%s", tt.want, history)
			}
		})
	}
	t.Run("a pipelined task outlives the lock", func(t *testing.T) {
		h := newAnsibleHost(t, "command: ./deploy")
		h.writeFile("deploy", gatedDeployment)
		job := h.startJob(ctrlC, recipe, "ANSIBLE_PIPELINING=1")
		h.awaitSuccess("grep start steps")
		job.stop(ctrlC)
		h.run(0, "lockd run -w 1m production -- cat steps >seen; touch finish")
		h.awaitSuccess("grep end steps")
		if seen := h.readFile("seen"); seen != "start\n" {
			t.Errorf("the next holder saw the steps %q", seen)
		}
	})
}

// newServerDirectory returns a directory for a database, and the user who runs it. Databases do not run as root.
func (h *recipeHost) newServerDirectory() (dir string, user *syscall.Credential) {
	h.t.Helper()
	dir, err := os.MkdirTemp("", "server") // another user cannot reach the host's directory
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { h.run(0, "rm -r "+dir) })
	if os.Geteuid() != 0 {
		return dir, nil
	}
	const nobody = 65534
	if err := os.Chown(dir, nobody, nobody); err != nil {
		h.t.Fatal(err)
	}
	return dir, &syscall.Credential{Uid: nobody, Gid: nobody}
}

// startPostgreSQL starts a server with a new database, to which the host's psql then connects.
func (h *recipeHost) startPostgreSQL() (port string) {
	h.t.Helper()
	versions, err := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	if err != nil || len(versions) == 0 {
		h.t.Fatalf("PostgreSQL is not installed: %v", err)
	}
	data, user := h.newServerDirectory()
	command := func(name string, args ...string) *exec.Cmd {
		cmd := exec.Command(filepath.Join(filepath.Dir(versions[len(versions)-1]), name), args...)
		cmd.Dir, cmd.SysProcAttr = data, &syscall.SysProcAttr{Credential: user}
		return cmd
	}
	initdb := command("initdb", "--no-sync", "--no-locale", "--auth=trust", "--username=test", data)
	if output, err := initdb.CombinedOutput(); err != nil {
		h.t.Fatalf("initdb: %v\n%s", err, output)
	}
	port = freeLoopbackPort(h.t)
	h.startServer(command("postgres", "-D", data, "-h", "127.0.0.1", "-p", port, "-k", "", "-F"), syscall.SIGQUIT)
	h.wrapProgram("psql", "", "-XAtq -h 127.0.0.1 -p "+port+" -U test -d postgres")
	h.awaitSuccess("psql -c 'SELECT 1'")
	return port
}

// startPgBouncer starts PgBouncer in front of PostgreSQL, and leaves an idle connection in its pool.
func (h *recipeHost) startPgBouncer(databasePort string) (port string) {
	h.t.Helper()
	dir, user := h.newServerDirectory()
	port = freeLoopbackPort(h.t)
	settings := fmt.Sprintf(`[databases]
postgres = host=127.0.0.1 port=%s user=test
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %s
unix_socket_dir =
auth_type = any
admin_users = test
`, databasePort, port)
	if err := os.WriteFile(filepath.Join(dir, "pgbouncer.ini"), []byte(settings), 0o644); err != nil {
		h.t.Fatal(err)
	}
	server := exec.Command("/usr/sbin/pgbouncer", "pgbouncer.ini")
	server.Dir, server.SysProcAttr = dir, &syscall.SysProcAttr{Credential: user}
	h.startServer(server, syscall.SIGKILL)
	h.awaitSuccess("psql -p " + port + " -c 'SELECT 1'")
	return port
}

// gatedMigration converts prices to cents, in one transaction that cannot commit until the table "gate" has a row. It
// logs the schema version that it has found. CONNECTION has further arguments for psql.
const gatedMigration = `#!/bin/sh
set -e
version=$(psql $CONNECTION -c 'SELECT version FROM schema')
echo "$version" >>versions
[ "$version" = 1 ] || exit 0
exec psql $CONNECTION -c 'UPDATE prices SET amount = amount * 100;
  DO $$ BEGIN WHILE NOT EXISTS (SELECT FROM gate) LOOP PERFORM pg_sleep(0.05); END LOOP; END $$;
  UPDATE schema SET version = 2'
`

func TestMigrationRecipe(t *testing.T) {
	h := newRecipeHost(t)
	blocks := blockTexts(t, 2, manual.Blocks(t, "docs/deployments.md", "Schema migrations"))
	setting, recipe := blocks[0], blocks[1]
	poolPort := h.startPgBouncer(h.startPostgreSQL())
	h.writeFile("setting.sql", strings.Replace(setting, "migrator", "test", 1))
	h.run(0, "psql -v ON_ERROR_STOP=1 -f setting.sql && psql -p "+poolPort+" -d pgbouncer -c RECONNECT")
	pooled := "export CONNECTION='-p " + poolPort + "'\n"
	const ownOptions = "export CONNECTION='-d postgresql:///postgres?options=-csearch_path%3Dpublic'\n"
	const lockAlone = "export PGOPTIONS='-c client_connection_check_interval=0'\n" +
		"lockd run db/migrate -- ./migrate && ./server"
	h.writeFile("migrate", gatedMigration)
	h.writeFile("server", "#!/bin/sh\npsql -c 'SELECT amount FROM prices' >amount\n")
	const secondHasReadVersion = "[ $(wc -l <versions) = 2 ]"
	container := jobPlatform{"sh", syscall.SIGTERM, false} // signals only the script
	for _, tt := range []struct {
		name, script string
		stoppedBy    jobPlatform
		// The stopped replica's transaction may commit as soon as this succeeds.
		commitAfter, want string
	}{
		{"a long statement", recipe, container, secondHasReadVersion, "100\n"},
		{"a statement that ends before PostgreSQL checks", recipe, container, "true", "100\n"},
		{"a connection with its own options", ownOptions + recipe, container, secondHasReadVersion, "100\n"},
		{"behind PgBouncer", pooled + recipe, container, secondHasReadVersion, "100\n"},
		{"a lock alone", lockAlone, cronOperator, secondHasReadVersion, "10000\n"},
	} {
		h.run(0, `rm -f versions amount; psql -c 'DROP TABLE IF EXISTS prices, schema, gate; CREATE TABLE gate ();
			CREATE TABLE prices AS SELECT 1 AS amount; CREATE TABLE schema AS SELECT 1 AS version'`)
		first := h.startJob(cronOperator, tt.script)
		h.awaitSuccess(`psql -c "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'" | grep .`)
		second := h.startJob(cronOperator, tt.script)
		h.awaitQueue("db/migrate", 1)
		first.stop(tt.stoppedBy)
		first.awaitExit()
		h.awaitSuccess(tt.commitAfter)
		h.run(0, "psql -c 'INSERT INTO gate DEFAULT VALUES'")
		output := second.awaitExit()
		if amount := h.readFile("amount"); amount != tt.want {
			t.Errorf("%s: the server found the amount %q, want %q\n%s", tt.name, amount, tt.want, output)
		}
	}
}
