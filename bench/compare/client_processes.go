package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
)

// clientProcess is a serviceClient that runs in another process.
type clientProcess interface {
	processID() int
}

// remoteLocker returns a locker that sends a name to a clientProcess, and waits for a line. The process runs a whole
// pair, so that it costs only one exchange. The grant is thus over when it is returned, which suits only locks that no
// other worker wants.
func remoteLocker(language string, input io.Writer, output io.Reader) locker {
	lines := bufio.NewReader(output)
	return func(_ context.Context, names []string) (grant, error) {
		if _, err := fmt.Fprintln(input, names[0]); err != nil {
			return grant{}, fmt.Errorf("write to the %s process: %w", language, err)
		}
		if _, err := lines.ReadSlice('\n'); err != nil {
			return grant{}, fmt.Errorf("read from the %s process: %w", language, err)
		}
		return grant{release: func() error { return nil }}, nil
	}
}
