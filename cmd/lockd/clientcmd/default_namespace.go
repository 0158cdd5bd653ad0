package clientcmd

import (
	"context"
	"net/url"
	"strings"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cmdline"
)

// pointToDefaultNamespace is for a list that is empty. Its argument is a namespace, but other commands take the same
// word for a lock of the default namespace, which the user then probably means.
func (c *call) pointToDefaultNamespace(
	ctx context.Context, command string, exists func(context.Context, api.LockName) (bool, error),
) {
	word := c.Flags.Arg(0)
	name, err := client.ParseName(word)
	if err != nil || strings.Contains(word, "/") {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, adviceTimeout)
	defer cancel()
	// This fails if the caller may not read that lock. The advice would fail too.
	if isFound, err := exists(ctx, name); err == nil && isFound {
		cmdline.Warnf(c.Stderr, `%s is read as a namespace here; you may mean "%s %s"`,
			word, command, fullName(name))
	}
}

func (c *call) hasLock(ctx context.Context, name api.LockName) (bool, error) {
	var page api.ListPage
	query := url.Values{"prefix": {name.Lock}, "limit": {"1"}}
	err := c.Read(ctx, "/v1/namespaces/"+url.PathEscape(name.Namespace)+"/locks?"+query.Encode(), &page)
	return len(page.Locks) > 0 && page.Locks[0].Lock == name.Lock, err
}

func (c *call) hasJob(ctx context.Context, name api.LockName) (bool, error) {
	page, err := c.readJobs(ctx, url.Values{"namespace": {name.Namespace}, "lock": {name.Lock}})
	return len(page.Jobs) > 0, err
}
