package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
)

// ReadYes reads the response to a prompt, and returns an error unless it is yes.
func ReadYes(ctx context.Context, stderr io.Writer) error {
	// A read of the terminal cannot be cancelled. After Ctrl-C, the goroutine exits with the process.
	confirmed := make(chan bool, 1)
	go func() {
		lines := bufio.NewScanner(os.Stdin)
		confirmed <- lines.Scan() && strings.TrimSpace(lines.Text()) == "yes"
	}()
	select {
	case isYes := <-confirmed:
		if isYes {
			return nil
		}
	case <-ctx.Done():
		fmt.Fprintln(stderr)
	}
	return errors.New("you did not type yes")
}
