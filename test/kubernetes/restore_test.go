package kubernetestest

import (
	"os/exec"
	"strings"
	"testing"
	"time"
)

// restoreStandIns replace the commands of the restore's first block. It is noon on 8 January 2027.
const restoreStandIns = `
unzip() { [ "$broken" != backup ]; }
date() { [ "$*" = '-u +%FT%TZ' ] && echo 2027-01-08T12:00:00Z; }
kubectl() {
  case "$*" in
  'get configmap lockd -o jsonpath={.data.lockd\.yaml}') [ "$broken" != kubectl ] && printf %s "$config" ;;
  'delete '*) echo "$*" ;;
  *) false ;;
  esac
}
`

// Pods that are emptied while createUntil lasts would create a second cluster, without the pause of a restore.
func TestRestoreDeletesNothingWhileThePermissionLasts(t *testing.T) {
	configOf := func(createUntil string) string {
		return install(t, "createUntil: "+createUntil).config.Data["lockd.yaml"]
	}
	for _, c := range []struct {
		config, broken string
		deletes        bool
	}{
		{configOf(`""`), "", true},
		{configOf("2027-01-08T11:59:59Z"), "", true},
		{configOf("2027-01-07"), "", true},
		{configOf("2026-12-31T23:00:00Z"), "", true},
		{configOf("2027-01-08T12:00:00Z"), "", false},
		{configOf("2027-01-08T12:00:01Z"), "", false},
		{configOf("2027-01-08"), "", false},
		{configOf("2027-02-01T00:00:00Z"), "", false}, // it permits nothing yet, but will
		{configOf(`""`), "backup", false},
		{configOf(`""`), "kubectl", false},
		// As people write it into a kustomization:
		{`create-until: "2027-01-08"`, "", false},
		{"create-until:  '2027-01-08T13:00:00Z' # an hour ahead\r\n", "", false},
		{"create-until: 2027-01-07 # the installation", "", true},
	} {
		block := exec.Command("bash", "-c", restoreStandIns+blockOfPage(t, "Restore a backup", "sh"))
		block.Env = append(block.Environ(), "config="+c.config, "broken="+c.broken)
		output, err := block.CombinedOutput()
		if strings.Contains(string(output), "delete pvc") != c.deletes || (err == nil) != c.deletes {
			t.Errorf("%+v: %v: %s", c, err, output)
		}
	}
}

// The command calculates with a time zone, because the date of macOS has no -d.
func TestInstallPermitsAnHour(t *testing.T) {
	_, rest, _ := strings.Cut(blockOfPage(t, "Install", "sh"), `createUntil="$(`)
	command, _, _ := strings.Cut(rest, `)"`)
	earliest := time.Now().Add(time.Hour - 2*time.Second) // date prints whole seconds, of a coarser clock
	output, err := exec.Command("sh", "-c", command).Output()
	if err != nil {
		t.Fatal(err)
	}
	got, err := time.Parse(time.RFC3339, strings.TrimSpace(string(output)))
	if err != nil || got.Before(earliest) || got.After(time.Now().Add(time.Hour)) {
		t.Errorf("%s prints %s: %v", command, output, err)
	}
	render(t, "createUntil: "+string(output))
}
