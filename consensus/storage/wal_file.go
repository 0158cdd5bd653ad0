package storage

import "github.com/cockroachdb/pebble/v2/vfs"

// walStepBytes is the size of a step in which a WAL grows.
const walStepBytes = 256 << 10

var walStep [walStepBytes]byte

// walFile is a file of Pebble's WAL. It grows in steps, which it fills with zeros: a write
// into them changes neither the size of the file nor its extents, so fdatasync does not wait
// for the journal of the file system. Pebble reads zeros after the last record as the end, as
// it does the old records of a recycled WAL.
type walFile struct {
	vfs.File
	written int64 // also a recycled file is written from its beginning
	size    int64
}

// Write implements io.Writer. It must not run concurrently with itself.
func (f *walFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	f.written += int64(n)
	if err != nil || f.written <= f.size {
		return n, err
	}
	if _, err := f.File.WriteAt(walStep[:], f.written); err != nil {
		return n, err
	}
	f.size = f.written + walStepBytes
	return n, nil
}
