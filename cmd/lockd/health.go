package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
	"lockd/cmd/lockd/listener"
)

// healthTimeout is the time limit of the check. A slower node counts as not ready.
const healthTimeout = 2 * time.Second

// healthCommand is lockd health.
func healthCommand(f *pflag.FlagSet) cli.RunFunc {
	run := withConfig(checkHealth)(f)
	hideOtherSettings(f, healthSettings)
	return func(ctx context.Context, line *cli.Call) error {
		warnOfOtherSettings(line, healthSettings)
		usesPackage, err := usePackageConfig(line.Flags, os.Environ(), packageConfig, line.Stderr)
		if err != nil {
			return err
		}
		if err = run(ctx, line); err != nil && !usesPackage && isHidden(packageConfig) {
			return fmt.Errorf("%w; to check the package's node, run this as root, which may read %s", err, packageConfig)
		}
		return err
	}
}

// packageConfig is the file with which the Debian package's service starts its node.
const packageConfig = "/etc/lockd/lockd.yaml"

// usePackageConfig sets --config to the package's file, unless the user has described a node, or runs one from the
// working directory as in the README. It reports whether it has.
func usePackageConfig(flags *pflag.FlagSet, environ []string, path string, stderr io.Writer) (bool, error) {
	isGiven := func(name string) bool {
		return flags.Changed(name) || slices.ContainsFunc(environ, func(entry string) bool {
			value, isThis := strings.CutPrefix(entry, cli.EnvVariable(name)+"=")
			return isThis && value != ""
		})
	}
	if slices.ContainsFunc(healthSettings, isGiven) {
		return false, nil
	}
	if _, err := os.Stat(path); err != nil || isHidden(path) {
		return false, nil // the defaults apply, as on a machine without the package
	}
	if datadir.MayBeInUse(datadir.Default) {
		return false, nil
	}
	if _, err := os.Stat(datadir.Default); err == nil {
		fmt.Fprintf(stderr, "lockd: no node runs in %s, so this command checks the node of %s; "+
			"choose a node with --config or --listen\n", datadir.Default, path)
	}
	return true, flags.Set(configFlag, path)
}

// isHidden reports whether this user may not read a file.
func isHidden(path string) bool {
	_, err := readConfigFile(path)
	return errors.Is(err, fs.ErrPermission)
}

// checkHealth asks the node with the same configuration whether it
// is ready. So the health check of a container needs no arguments and no curl.
func checkHealth(ctx context.Context, c Config, stdout, _ io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()
	addr := c.restURL(localAddress(c.Addrs.Listen))
	node := client.New(addr)
	// The certificate names the addresses of clients, which may not include this one. The
	// request has no secret, and the answer is ready or not.
	node.HTTPClient = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	node.Credentials = client.Credentials{}
	node.ClusterID = "" // a stale LOCKD_CLUSTER_ID must not get a restored node restarted
	resp, err := node.SendTo(ctx, addr, client.Request{Path: "/readyz"})
	if refusal, ok := errors.AsType[*client.Error](err); ok && refusal.Code == api.Unavailable {
		err = errors.Join(err, explainUnreadiness(ctx, node.HTTPClient, addr))
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%s: %w; a node responds only when it has opened its data, and a new one when its cluster has "+
			"admitted it: see its log", addr, err)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", addr, explainWrongScheme(err))
	}
	resp.Body.Close()
	fmt.Fprintln(stdout, "ready")
	return nil
}

// explainUnreadiness returns the node's reason for its first unready group, which a client.Error lacks. That is the
// system group if the whole node is affected. It returns nil if the node has become ready.
func explainUnreadiness(ctx context.Context, httpClient *http.Client, addr string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, addr+"/readyz", nil)
	if err != nil {
		return err
	}
	resp, err := httpClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var problem struct{ Groups []api.GroupNotReady }
	if err := json.NewDecoder(resp.Body).Decode(&problem); err != nil || len(problem.Groups) == 0 {
		return err
	}
	return fmt.Errorf("group %d: %s", problem.Groups[0].Group, cli.SanitizeText(problem.Groups[0].Reason))
}

// explainWrongScheme replaces an error that means that the node has other TLS settings than lockd health. The node's
// own advice is for clients, and names flags that this command lacks.
func explainWrongScheme(err error) error {
	const advice = "give lockd health the node's configuration, with --config or the node's other flags"
	alert, isNetworkError := errors.AsType[*net.OpError](err)
	if errors.Is(err, http.ErrSchemeMismatch) || isNetworkError && alert.Op == "remote error" {
		return fmt.Errorf("%w; if the node does not serve HTTPS, %s", err, advice)
	}
	refusal, isRefusal := errors.AsType[*client.Error](err)
	if isRefusal && strings.Contains(refusal.Detail, listener.PlainRequestText) {
		return errors.New("the node serves only HTTPS: " + advice + ", such as --secure")
	}
	return err
}

// localAddress returns an address at which this machine can reach a listener.
func localAddress(listen string) string {
	host, port, err := net.SplitHostPort(listen)
	if err == nil && isWildcard(host) {
		return net.JoinHostPort("127.0.0.1", port)
	}
	return listen
}
