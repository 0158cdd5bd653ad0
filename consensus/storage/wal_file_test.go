package storage_test

import (
	"bytes"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/raft/v3/raftpb"

	. "lockd/consensus/storage"
)

// Only a WAL may end in zeros. Pebble looks for the footer of a table at the end of its file.
func TestDataDirectoryNamedLikeTheWALs(t *testing.T) {
	cfg := PebbleConfig{FS: vfs.NewMem(), Dir: "/mnt/wal", OnFatal: func(err error) { t.Errorf("fatal: %v", err) }}
	data := bytes.Repeat([]byte("x"), 1000)
	for index := uint64(1); index <= 3; index++ { // each start flushes the previous WAL to a table
		s, err := OpenPebble(cfg)
		must(t, err)
		write(t, s, GroupWrite{Group: 1, Entries: []raftpb.Entry{{Index: index, Term: 1, Data: data}}})
		must(t, s.Close())
	}
}
