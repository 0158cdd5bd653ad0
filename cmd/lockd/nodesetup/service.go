package nodesetup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// serviceName is the name of the unit and of its user, as in deploy/lockd.service.
const serviceName = "lockd"

// DataDir is the directory that the unit creates for the node's data.
const DataDir = "/var/lib/lockd"

// Service is the systemd service that runs a node.
type Service struct {
	uid, gid int
	groups   []int
}

// FindService returns the service. If this process cannot set it up, the error says what to do instead.
func FindService() (*Service, error) {
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		return nil, errors.New(`this machine does not run systemd, so start the first node with ` +
			`"lockd serve --secure", and the others with the line that "lockd access invite" prints; ` +
			`the manual's page Install (docs/install.md) has the settings`)
	}
	account, err := user.Lookup(serviceName)
	if err != nil {
		return nil, fmt.Errorf("lockd's service is not installed (%w): install the Debian package, or the service "+
			"alone as on the manual's page Install (docs/install.md)", err)
	}
	if os.Geteuid() != 0 {
		return nil, errors.New("only root can set up the service: repeat this command with sudo")
	}
	groups, err := account.GroupIds()
	if err != nil {
		return nil, fmt.Errorf("groups of the user %s: %w", serviceName, err)
	}
	var ids []int
	for _, text := range append([]string{account.Uid, account.Gid}, groups...) {
		id, err := strconv.Atoi(text)
		if err != nil {
			return nil, fmt.Errorf("ids of the user %s: %w", serviceName, err)
		}
		ids = append(ids, id)
	}
	return &Service{uid: ids[0], gid: ids[1], groups: ids[2:]}, nil
}

// GiveDir makes the service's user the owner of a directory, which it creates if necessary.
func (s *Service) GiveDir(dir string) error {
	if err := makeParents(filepath.Clean(dir)); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return os.Chown(dir, s.uid, s.gid)
}

// makeParents creates the missing parents of a path. They belong to root, and the service must be able to enter them.
func makeParents(path string) error {
	parent := filepath.Dir(path)
	if _, err := os.Stat(parent); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err := makeParents(parent); err != nil {
		return err
	}
	if err := os.Mkdir(parent, 0o755); err != nil {
		return err
	}
	return os.Chmod(parent, 0o755) // the umask has made it private
}

// CheckDataDir returns an error if the unit does not let the node write to an existing directory.
func (s *Service) CheckDataDir(ctx context.Context, dir string) error {
	if isWithin(dir, DataDir) {
		return nil
	}
	show := exec.CommandContext(ctx, "systemctl", "show", "--value", "--property=ReadWritePaths", serviceName)
	paths, err := show.Output()
	if err != nil {
		return fmt.Errorf("systemctl show: %w", err)
	}
	for path := range strings.FieldsSeq(string(paths)) {
		if isWithin(dir, strings.TrimLeft(path, "-+")) {
			return nil
		}
	}
	return fmt.Errorf(`data-dir: the service cannot write to %s: run "systemctl edit lockd", and add the lines `+
		`"[Service]" and "ReadWritePaths=%[1]s"; then repeat this command`, dir)
}

func isWithin(path, dir string) bool {
	relative, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(relative)
}

// AppendConfig appends text to the service's configuration file. If that is missing, it is created as the package has it.
func (s *Service) AppendConfig(path, text string) error {
	_, err := os.Stat(path)
	isNew := errors.Is(err, os.ErrNotExist)
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	if isNew {
		err = errors.Join(err, f.Chown(0, s.gid), f.Chmod(0o640))
	}
	return errors.Join(err, f.Sync(), f.Close())
}

// Start enables the service and starts it, unless it runs. systemd waits without a limit for a node that its peers
// cannot reach, so ctx needs a deadline. If ctx ends first, the service continues to start.
func (s *Service) Start(ctx context.Context) error {
	began := time.Now()
	output, err := exec.CommandContext(ctx, "systemctl", "enable", "--now", "--quiet", serviceName).CombinedOutput()
	if err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	reason := fmt.Sprintf("systemctl: %v: %s", err, bytes.TrimSpace(output))
	journal, err := readJournal(ctx, began)
	if err != nil {
		return fmt.Errorf("the service does not start: %s\njournalctl: %w", reason, err)
	}
	return fmt.Errorf("the service does not start:\n%s", cmp.Or(journal, reason))
}

// journalLines is enough for the node's error, and the lines in which systemd then reports its exit.
const journalLines = 15

// readJournal returns the unit's last lines since a time. They include systemd's own, which have the reason if the node
// has not run at all. It does not use --lines: together with --since, that selects the oldest lines before systemd 254.
//
// Nor does it use --unit. systemd logs that reason from a child process that exits immediately. A busy journald then
// cannot look up the child's unit, and --unit would leave the line out.
func readJournal(ctx context.Context, since time.Time) (string, error) {
	if err := exec.CommandContext(ctx, "journalctl", "--sync").Run(); err != nil {
		return "", err
	}
	const unit = serviceName + ".service"
	output, err := exec.CommandContext(ctx, "journalctl", "--since", fmt.Sprint("@", since.Unix()), "--output", "cat",
		"--quiet", "_SYSTEMD_UNIT="+unit, "+", "UNIT="+unit, "_UID=0").Output()
	lines := strings.Split(strings.TrimSpace(string(output)), "\n")
	return strings.Join(lines[max(0, len(lines)-journalLines):], "\n"), err
}

// Stop stops the service, and waits until the node has exited.
func (s *Service) Stop(ctx context.Context) error {
	if output, err := exec.CommandContext(ctx, "systemctl", "stop", serviceName).CombinedOutput(); err != nil {
		return fmt.Errorf("systemctl stop: %w: %s", err, bytes.TrimSpace(output))
	}
	return nil
}
