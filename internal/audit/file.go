package audit

import (
	"os"
	"path/filepath"

	"lockd/internal/platform"
)

// appendLine returns when a line is on disk. It opens the file for each line, so a new file begins
// if another program has moved or deleted the last one. Without a line, it only checks that the
// file can be opened and synced. Calls for one file must not overlap.
func appendLine(path string, line []byte) error {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	defer file.Close() // Sync reports the errors of the write
	if err := prepareFile(file); err != nil {
		return err
	}
	if _, err := file.Write(line); err != nil {
		return err
	}
	return file.Sync()
}

// prepareFile makes an opened file private and its name durable, and ends a line that was cut
// off by a crash or a full disk.
func prepareFile(file *os.File) error {
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return err
	}
	if platform.HasFileModes && info.Mode().Perm()&0o077 != 0 {
		if err := file.Chmod(0o600); err != nil {
			return err
		}
	}
	if size := info.Size(); size > 0 {
		last := make([]byte, 1)
		if _, err := file.ReadAt(last, size-1); err != nil {
			return err
		}
		if last[0] != '\n' {
			_, err = file.WriteString("\n")
		}
		return err // the name was made durable before the first line
	}
	return platform.SyncDir(filepath.Dir(file.Name()))
}
