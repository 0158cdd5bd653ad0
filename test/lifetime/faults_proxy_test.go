package lifetime

import (
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"lockd/test/internal/adapter"
)

// fillProxies gives each client a bystander whose only address is a proxy. The proxies then leave new connections
// unanswered, and delay one renewal each.
func fillProxies(w *world) {
	var bystanders []*bystander
	var programs []program
	var proxies []*smallProxy
	for _, c := range adapter.Clients {
		proxy := w.startSmallProxy(pick(w.rng, w.cluster.addrs(restPort)))
		r := route{"full-proxy", []string{proxy.listener.Addr().String()}}
		p := program{w, c, r, adapter.Start(w.t, adapter.Options{
			CommandLine: c.CommandLine(w.t), Addrs: r.addrs, Owner: "bystander/" + string(c) + "/" + r.name,
			TTL: bystanderTTL, Env: []string{"LOCKD_IGNORE_LEADER_HINTS=1"}, Stderr: w.log.Writer(),
		})}
		programs, proxies = append(programs, p), append(proxies, proxy)
		bystanders = append(bystanders, &bystander{
			patientUser: patientUser{user: p.user(), ttl: bystanderTTL},
			position:    position{namespace: lockName(w.locks[1]).Namespace},
		})
	}
	removeBystanders := w.addBystanders(bystanders)
	w.awaitBystanders()

	for _, proxy := range proxies {
		proxy.isFull.Store(true)
		proxy.delaysNext.Store(true)
	}
	time.Sleep(bystanderTTL + time.Second)
	for i, proxy := range proxies {
		if proxy.isFull.Store(false); proxy.delaysNext.Load() {
			w.t.Errorf("%s has sent no renewal through its proxy", programs[i].user().name())
		}
	}
	removeBystanders()
	for i, p := range programs {
		p.stop()
		proxies[i].close()
	}
}

// A smallProxy passes TCP connections on to one node.
type smallProxy struct {
	listener   net.Listener
	isFull     atomic.Bool // new connections stay unanswered
	delaysNext atomic.Bool // the client's next bytes take slowRenewal
	close      func()      // waits until the client has closed its connections
}

const slowRenewal = 3 * time.Second

func (w *world) startSmallProxy(node string) *smallProxy {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		w.t.Fatal(err)
	}
	var running sync.WaitGroup
	p := &smallProxy{listener: listener, close: func() {
		if err := listener.Close(); err != nil {
			w.t.Error(err)
		}
		running.Wait()
	}}
	running.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			for p.isFull.Load() && w.ctx.Err() == nil {
				time.Sleep(bystanderInterval)
			}
			running.Go(func() { w.logf("full proxy: a connection has ended: %v", p.serve(conn, node)) })
		}
	})
	return p
}

// serve returns when either side has closed its connection.
func (p *smallProxy) serve(near net.Conn, node string) error {
	defer near.Close()
	far, err := net.Dial("tcp", node)
	if err != nil {
		return err
	}
	defer far.Close()
	ended := make(chan error, 2)
	pass := func(to io.Writer, from io.Reader) {
		_, err := io.Copy(to, from)
		ended <- err
	}
	go pass(near, far)
	go pass(delayingWriter{far, &p.delaysNext}, near)
	return <-ended
}

type delayingWriter struct {
	to         io.Writer
	delaysNext *atomic.Bool
}

func (d delayingWriter) Write(data []byte) (int, error) {
	if d.delaysNext.Swap(false) {
		time.Sleep(slowRenewal)
	}
	return d.to.Write(data)
}
