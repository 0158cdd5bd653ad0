package lifetime

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
)

// echoGrant returns the grant of a holder in another process. That holder first writes a line with
// its tokens, separated by commas. Then it echoes each line for as long as it believes that it holds
// the locks. An echo proves that it believed so after the line was sent, however late it arrives.
//
// echoGrant calls release itself if there is no grant.
func echoGrant(to io.Writer, from io.Reader, release func() error) (grant, error) {
	lines := bufio.NewReader(from)
	first, err := lines.ReadString('\n')
	if err != nil {
		return grant{}, errors.Join(fmt.Errorf("no tokens: %w", err), release())
	}
	var tokens []uint64
	for field := range strings.SplitSeq(strings.TrimSpace(first), ",") {
		token, err := strconv.ParseUint(field, 10, 64)
		if err != nil {
			return grant{}, errors.Join(errors.New(strings.TrimSpace(first)), release())
		}
		tokens = append(tokens, token)
	}
	isHeld := func() bool {
		const query = "held\n"
		if _, err := io.WriteString(to, query); err != nil {
			return false
		}
		echo, err := lines.ReadString('\n')
		return err == nil && echo == query
	}
	return grant{tokens, isHeld, release}, nil
}
