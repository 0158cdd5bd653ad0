package sharding

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/cespare/xxhash/v2"

	"lockd/internal/access"
	"lockd/lease"
	"lockd/sharding/shardpb"
	"lockd/sharding/systemgroup"
)

// zipOf returns an archive of files, given as pairs of name and content.
func zipOf(t *testing.T, files ...string) []byte {
	t.Helper()
	var archive bytes.Buffer
	w := zip.NewWriter(&archive)
	for file := range slices.Chunk(files, 2) {
		entry := orFail(w.CreateHeader(&zip.FileHeader{Name: file[0]}))(t)
		orFail(entry.Write([]byte(file[1])))(t)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return archive.Bytes()
}

func allocatedBytes() uint64 {
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return stats.TotalAlloc
}

// Each part of an archive is refused before it is loaded. The test is not parallel, because it counts the allocations
// of the process.
func TestOversizedBackupIsRefusedInLittleMemory(t *testing.T) {
	const large, allowed = 12 << 20, 10 << 20
	var empty bytes.Buffer
	if err := lease.New().Snapshot().Encode(&empty); err != nil {
		t.Fatal(err)
	}
	snapshot := empty.String()
	header := snapshot[:len("lockd-sm")+1]
	record := func(size int) string {
		return string(binary.AppendUvarint(nil, uint64(size))) + strings.Repeat("\x0f", size)
	}
	encoded := func(text string) string { return `"` + base64.StdEncoding.EncodeToString([]byte(text)) + `"` }
	manifest := func(fields string) []string { return []string{manifestName, `{"format":1,` + fields + `}`} }
	group := func(content string) []string { return append(manifest(`"groups":[1]`), "groups/1", content) }
	// Each frozen range has 11 bytes here, and a table of 32 KiB in memory.
	const moves, frozenRange = 10_000, "\x03\x0d\x01\x01" + "\x04\x11\x00\x00\x01" + "\x01\x10"
	manyMoves := binary.BigEndian.AppendUint64([]byte(header+strings.Repeat(frozenRange, moves)+"\x00"), 3*moves)
	manyMoves = binary.BigEndian.AppendUint64(manyMoves, xxhash.Sum64(manyMoves))
	var manyFiles []string
	for i := range 1100 {
		manyFiles = append(manyFiles, fmt.Sprintf("%01000d", i), "")
	}
	for _, c := range []struct {
		name  string
		files []string
		limit int64
		want  string
	}{
		{"white space", manifest(strings.Repeat(" ", large)), 0, "more than 1 MiB besides"},
		{"a long id", manifest(`"cluster":"` + strings.Repeat("a", large) + `"`), 0, "more than 1 MiB besides"},
		{"a long list", manifest(`"groups":[` + strings.Repeat("1,", large/2) + `1]`), 0, "more than 1 MiB besides"},
		{"a key in upper case", manifest(`"ACCESS":"` + strings.Repeat("A", large) + `"`), 0, "more than 1 MiB"},
		{"zeros as tokens", manifest(`"access":"` + strings.Repeat("A", large) + `"`), 0, "neither a token"},
		{"line breaks as tokens", manifest(`"access":"` + strings.Repeat("\n", large) + `"`), 0, "control character"},
		{"a large token", manifest(`"access":` + encoded("\x12"+record(large))), 0, "more than 72 KiB"},
		{"many tokens", manifest(`"access":` + encoded(strings.Repeat("\x12\x00", large/2))), 0, "more than 20100"},
		{"one lease, repeated", manifest(`"leases":` + encoded(strings.Repeat("a", large))), 0, "repeated"},
		{"many lists of leases", manifest(strings.Repeat(`"leases":"",`, 5000)), 0, "more than 4096 lists"},
		{"many groups", manifest(`"groups":[` + strings.Repeat("1,", 2048) + `1]`), 0, "limit of 2048"},
		{"a group twice", manifest(`"groups":[1,2,1]`), 0, "listed twice"},
		{"a missing group", manifest(`"groups":[1]`), 0, "no file groups/1"},
		{"many files", manyFiles, 0, "list of files exceeds 1 MiB"},
		{"a large record", group(header + record(large)), 0, "too large"},
		{"records without an end", group(header + strings.Repeat(record(1000), large/1000)), 0, "unexpected EOF"},
		{"data after a snapshot", group(snapshot + strings.Repeat("\x00", large)), 0, "data after the end"},
		{"many moves", group(string(manyMoves)), 0, "open moves"},
		{"more than the memory", group(strings.Repeat("\x00", 2<<20)), 1 << 20, "unpacks to more than 1 MiB"},
	} {
		archive := bytes.NewReader(zipOf(t, c.files...))
		before := allocatedBytes()
		_, err := PlanRestore(t.Context(), archive, archive.Size(), RestoreOptions{MaxBackupBytes: c.limit})
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.name, err, c.want)
		}
		if used := allocatedBytes() - before; used > allowed {
			t.Errorf("%s: the refusal allocated %d MiB", c.name, used>>20)
		}
	}
}

// The limits of a manifest admit the most of each thing that a cluster can have.
func TestFullestManifestPassesTheCheck(t *testing.T) {
	m := backupManifest{
		ArchiveFormat: securedFormat, ClusterID: "access",
		OldSecrets: make(map[uint64][]byte), RestoredSecrets: make(map[uint64]restoredSecret),
	}
	for g := range uint64(maxBackupGroups) {
		m.Groups = append(m.Groups, 1<<40+g)
	}
	var leases access.LeaseSet
	for i := range uint64(100_000) {
		leases = binary.BigEndian.AppendUint64(append(leases, make([]byte, len(lease.ID{})-8)...), i+1)
	}
	for i := range uint64(maxLeaseLists) {
		m.OldSecrets[i*restoredKeyStep] = make([]byte, 32)
		m.RestoredSecrets[i*restoredKeyStep] = restoredSecret{Leases: leases[:len(lease.ID{})], HasNoGrace: true}
	}
	m.RestoredSecrets[0] = restoredSecret{Leases: leases}
	rules := &shardpb.Access{Secured: true}
	for i := range 10_000 {
		rules.Tokens = append(rules.Tokens, &shardpb.AccessToken{Id: fmt.Sprint(i), Hash: make([]byte, 32)})
		rules.Grants = append(rules.Grants, &shardpb.AccessGrant{Name: fmt.Sprint(i), Rules: []string{"read"}})
	}
	for i := range systemgroup.MaxIssuers {
		rules.Issuers = append(rules.Issuers, &shardpb.AccessIssuer{Name: fmt.Sprint(i), Jwks: make([]byte, 64<<10)})
	}
	namespace, lock := strings.Repeat("n", lease.MaxNamespaceBytes), strings.Repeat("l", lease.MaxLockNameBytes)
	largest := rules.Tokens[0]
	largest.Rules = slices.Repeat([]string{"force:" + namespace + "/" + lock}, 100)
	largest.Name, largest.MadeBy = strings.Repeat("c", 256), strings.Repeat("c", 256)
	m.Access = shardpb.MustMarshal(rules)
	for _, text := range [][]byte{orFail(json.Marshal(m))(t), orFail(json.MarshalIndent(m, "", " "))(t)} {
		if err := checkManifest(bytes.NewReader(text)); err != nil {
			t.Error(err)
		}
	}
}

func TestBackupWithImpossibleNumbersIsRefused(t *testing.T) {
	for fields, want := range map[string]string{
		`"groups":[]`:                        "no group is listed",
		`"replicas":3`:                       "no group is listed",
		`"groups":[-1]`:                      "groups",
		`"groups":[1],"replicas":-1`:         "replicas is out of range: -1 is not from 1 to 9",
		`"groups":[1],"replicas":10`:         "replicas is out of range: 10 is not from 1 to 9",
		`"groups":[1],"replicas":2.5`:        "replicas",
		`"groups":[1],"closed_for_ms":-1`:    "closed_for_ms is out of range",
		`"groups":[1],"longest_ttl_ms":-1`:   "longest_ttl_ms is out of range",
		`"longest_ttl_ms":10000000000000000`: "longest_ttl_ms is out of range",
	} {
		archive := bytes.NewReader(zipOf(t, manifestName, `{"format":1,`+fields+`}`))
		_, err := PlanRestore(t.Context(), archive, archive.Size(), RestoreOptions{})
		if err == nil || !strings.HasPrefix(err.Error(), manifestName) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", fields, err, want)
		}
	}
}

func TestInterruptedRestoreDoesNotBlameTheBackup(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	archive := bytes.NewReader(zipOf(t, manifestName, "{}"))
	if _, err := PlanRestore(ctx, archive, archive.Size(), RestoreOptions{}); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

func TestBackupWithAMalformedTokenIsRefused(t *testing.T) {
	tokens := []*shardpb.AccessToken{{Id: "t1", Hash: []byte("short")}}
	m := backupManifest{ArchiveFormat: securedFormat, Access: shardpb.MustMarshal(&shardpb.Access{Tokens: tokens})}
	plan := &RestorePlan{manifest: m}
	if err := plan.decodeAccess(); err == nil || !strings.Contains(err.Error(), `"t1"`) {
		t.Errorf("got %v, want an error that names the token", err)
	}
}
