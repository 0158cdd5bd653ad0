package lifetime

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
)

// startPython starts driver.py, and returns the path of its socket.
func (w *world) startPython() string {
	socket := filepath.Join(w.t.TempDir(), "python")
	cmd := exec.Command("python3", "-B", "driver.py", socket)
	cmd.Env = append(os.Environ(), "PYTHONPATH=../../client/python")
	w.startServer(cmd, "unix", socket)
	return socket
}

// pythonRequest is the first line of a connection to driver.py.
type pythonRequest struct {
	Owner string   `json:"owner"`
	Addrs []string `json:"addrs"`
	TTL   float64  `json:"ttl"`
	Wait  float64  `json:"wait"`
	Locks []string `json:"locks"`
	Reuse bool     `json:"reuse"`
}

// pythonUser takes locks with the Python client, each time in another thread. With reuse, it enters
// the last Lock object of the route again instead of calling Client.lock.
func (w *world) pythonUser(r route, reuse bool) user {
	return user{pythonKind, r.name, func(ctx context.Context, locks []string) (grant, error) {
		conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: w.pythonSocket})
		if err != nil {
			return grant{}, err
		}
		stop := context.AfterFunc(ctx, func() { conn.Close() })
		release := func() error {
			defer stop()
			closeErr := conn.CloseWrite()
			_, readErr := io.Copy(w.log.Writer(), conn) // until the with block is left
			return errors.Join(closeErr, readErr, conn.Close())
		}
		request := pythonRequest{"python/" + r.name, r.addrs, ttl.Seconds(), lockWait.Seconds(), locks, reuse}
		if err := json.NewEncoder(conn).Encode(request); err != nil {
			return grant{}, errors.Join(err, release())
		}
		return echoGrant(conn, conn, release)
	}}
}
