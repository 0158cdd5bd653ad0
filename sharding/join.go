package sharding

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus/storage"
	"lockd/consensus/transport"
	"lockd/internal/access"
	"lockd/internal/formats"
	"lockd/internal/misconfig"
	"lockd/lease"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// JoinConfig says how a process joins a running cluster.
type JoinConfig struct {
	// Addrs are peer addresses of nodes of the cluster.
	Addrs []string
	// Invitation lets the node join a cluster that has an authority.
	Invitation string
	// RejoinIfEmpty lets a node without data take the name of a member that is down (R46). Such a node waits for its
	// cluster without a time limit.
	RejoinIfEmpty bool
	// Callers are members of a running cluster that an earlier start has met (RunningClusterError).
	Callers []routing.Member
}

// joinTimeout is how long a process tries to join a cluster, and joinRetryPause is the
// pause between two rounds over its addresses.
const (
	joinTimeout    = time.Minute
	joinRetryPause = 500 * time.Millisecond
	// firstJoinAttempt limits each request of the first round, so that a silent address delays the others little.
	// The limit doubles with each round in which no node responds, until it suffices for a slow network. It must
	// outlast the 3 s for which the controller waits for a group without a leader, or the process never hears which
	// group blocks it.
	firstJoinAttempt = 4 * time.Second
)

const (
	joinNonceKey     = "join" // identifies repeated join requests of one process
	joinedClusterKey = "joined"
)

// NewJoinRequest returns the request of a process to become the node that me describes.
// The store keeps the nonce of the request, so that the process becomes the same node
// when it repeats the request after a crash. With an invitation, the nonce is the public key
// for which the node gets a certificate.
func NewJoinRequest(store storage.Store, random io.Reader, me *shardpb.Node, invitation string) (payload []byte, err error) {
	if invitation == "" {
		me.Nonce, err = loadOrCreateNonce(store, random)
	} else {
		me.Nonce, err = loadOrCreatePublicKey(store)
	}
	if err != nil {
		return nil, fmt.Errorf("prepare the request to join: %w", err)
	}
	me.Format = lease.Format
	request := &shardpb.JoinRequest{Node: me, OldestFormat: formats.Oldest, Invitation: invitation}
	return shardpb.MustMarshal(request), nil
}

func loadOrCreateNonce(store storage.Store, random io.Reader) (nonce []byte, err error) {
	if nonce, err = store.NodeRecord(joinNonceKey); err != nil || nonce != nil {
		return nonce, err
	}
	nonce = make([]byte, nonceBytes)
	routing.MustReadRandom(random, nonce)
	return nonce, store.SetNodeRecord(joinNonceKey, nonce)
}

// PersistJoinReply stores the reply to a join request: first the id of the cluster, and
// then the members, which complete the join.
func PersistJoinReply(store storage.Store, answer []byte) error {
	var reply shardpb.JoinReply
	if err := proto.Unmarshal(answer, &reply); err != nil {
		return fmt.Errorf("join: decode the reply: %w", err)
	}
	if len(reply.Certificate) > 0 {
		c, err := loadNodeCertificate(store)
		if err != nil {
			return err
		}
		c.Chain, c.Authorities, c.Encrypted = reply.Certificate, reply.Authorities, true
		if err := storeNodeCertificate(store, c); err != nil {
			return fmt.Errorf("certificate of this node: %w", err)
		}
	}
	if err := store.SetNodeRecord(joinedClusterKey, []byte(reply.Cluster)); err != nil {
		return fmt.Errorf("id of the joined cluster: %w", err)
	}
	return PersistMembers(store, membersOf(reply.Nodes))
}

// Join gets a node without data admitted to the cluster at cfg.Join.Addrs, and stores the reply. It does not start the
// node: Open does that later, and then needs no invitation. Join has a time limit even with RejoinIfEmpty.
func Join(ctx context.Context, cfg Config) error {
	if len(cfg.Join.Addrs) == 0 {
		return errors.New("join: no address of a node is given")
	}
	if err := checkData(&cfg); err != nil {
		return err
	}
	timeouts := routing.Config{ElectionTimeout: cfg.ElectionTimeout}
	ctx, cancel := context.WithTimeout(ctx, timeouts.ScaleTimeout(joinTimeout))
	defer cancel()
	_, _, err := loadOrJoinCluster(ctx, &cfg)
	return err
}

// joinCluster asks the nodes at cfg.Join.Addrs, in turn, to add this process to their
// cluster.
func joinCluster(ctx context.Context, cfg *Config) (answer []byte, err error) {
	j, err := newJoiner(cfg)
	if err != nil {
		return nil, err
	}
	// This node and others that start with it may be behind the same DNS name, and must not wait for each other.
	if l, ok := cfg.Listener.(interface{ RefuseConns() (resume func() error) }); ok {
		resume := l.RefuseConns()
		defer func() { err = errors.Join(err, resume()) }()
	}
	timeouts := routing.Config{ElectionTimeout: cfg.ElectionTimeout}
	totalLimit := timeouts.ScaleTimeout(joinTimeout)
	j.attemptLimit = timeouts.ScaleTimeout(firstJoinAttempt)
	if !cfg.Join.RejoinIfEmpty {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, totalLimit)
		defer cancel()
	}
	for {
		j.hasResponse = false
		if answer, err := j.tryAll(ctx); answer != nil || err != nil {
			return answer, err
		}
		if !pause(ctx, nil, joinRetryPause) {
			return nil, j.timeoutError()
		}
		if !j.hasResponse {
			j.attemptLimit = min(2*j.attemptLimit, totalLimit/4)
		}
	}
}

// joiner is the state of joinCluster.
type joiner struct {
	cfg          *Config
	certificates *transport.Certificates
	request      []byte
	began        time.Time
	attemptLimit time.Duration

	hasResponse bool // in this round, from a node that cannot admit the process yet
	lastErr     error
	warnedAt    map[string]time.Time // by address, or by the reason that a node has given
}

func newJoiner(cfg *Config) (*joiner, error) {
	certificates, err := certificatesToJoin(cfg)
	if err != nil {
		return nil, err
	}
	me := &shardpb.Node{
		Name: cfg.Name, Zone: cfg.Zone,
		Listen: cfg.Hello.Listen, PeerListen: cfg.Hello.PeerListen, Version: cfg.Hello.Version,
	}
	request, err := NewJoinRequest(cfg.Store, rand.Reader, me, cfg.Join.Invitation)
	return &joiner{
		cfg: cfg, certificates: certificates, request: request, began: time.Now(), warnedAt: make(map[string]time.Time),
	}, err
}

// tryAll sends the request to one address after the other, until the process is admitted or must give up. It returns
// neither a reply nor an error if another round may help.
func (j *joiner) tryAll(ctx context.Context) (reply []byte, err error) {
	restPorts := make(map[string]bool)
	mayBePeer := func(given string) bool { return !restPorts[given] }
	for _, given := range j.cfg.Join.Addrs {
		addrs, err := j.resolve(ctx, given)
		if err != nil {
			j.noteFailure(ctx, given, err)
		}
		for _, addr := range addrs {
			if addr == j.cfg.Hello.PeerListen {
				j.lastErr = cmp.Or(j.lastErr, fmt.Errorf("%s is the address of this node", addr))
				continue
			}
			if err := j.checkOwnAddress(ctx, addr); err != nil {
				return nil, err
			}
			reply, err := j.send(ctx, addr)
			if err == nil {
				return reply, nil
			}
			if refused, ok := errors.AsType[*transport.RefusedError](err); ok {
				return nil, misconfig.Errorf("join: the node at %s refuses: %s", addr, withUpgradeAdvice(refused.Reason))
			}
			if isFromRESTPort(err) {
				restPorts[given] = true
				err = misconfig.Errorf("join: %s is an HTTP port, such as a node's port for clients: give the "+
					"node's peer address, which \"lockd cluster status\" shows as PEER", given)
			}
			if !slices.ContainsFunc(j.cfg.Join.Addrs, mayBePeer) {
				return nil, err
			}
			j.noteFailure(ctx, addr, err)
		}
	}
	return nil, nil
}

// resolve returns every address of a DNS name. A dialer would stop at the first one that accepts a connection, which may
// be a node that hangs or has no cluster. Unlike a link, a join never falls back on an earlier result: it could not
// tell if another cluster has that address by now.
func (j *joiner) resolve(ctx context.Context, addr string) ([]string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || host == "" || j.cfg.Dialer != nil { // another network has its own names
		return []string{addr}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, j.attemptLimit)
	defer cancel()
	ips, err := net.DefaultResolver.LookupHost(ctx, host)
	if err != nil {
		return nil, err
	}
	var addrs []string
	for _, ip := range ips {
		addrs = append(addrs, net.JoinHostPort(ip, port))
	}
	return addrs, nil
}

func (j *joiner) send(ctx context.Context, addr string) (reply []byte, err error) {
	payload := j.request
	if j.cfg.Join.RejoinIfEmpty {
		rejoin := &shardpb.Rejoin{WaitedMs: time.Since(j.began).Milliseconds()}
		payload = slices.Concat(payload, shardpb.MustMarshal(&shardpb.JoinRequest{Rejoin: rejoin})) // protobuf merges them
	}
	ctx, cancel := context.WithTimeout(ctx, j.attemptLimit)
	defer cancel()
	return transport.SendJoinRequest(ctx, j.cfg.Dialer, j.certificates, addr, payload)
}

func (j *joiner) timeoutError() error {
	if errors.Is(j.lastErr, transport.ErrJoinPostponed) {
		return fmt.Errorf("join: the cluster has not admitted this node: %w", j.lastErr)
	}
	return fmt.Errorf("join: no node answers at %v; check the address, the firewalls, and that the cluster is up: %w",
		j.cfg.Join.Addrs, j.lastErr)
}

// joinReminder is the time after which the log repeats why the process cannot join.
const joinReminder = 10 * time.Second

func (j *joiner) noteFailure(ctx context.Context, addr string, err error) {
	if ctx.Err() != nil && j.lastErr != nil {
		return // the earlier error says more
	}
	isResponse := errors.Is(err, transport.ErrJoinPostponed)
	if isResponse || !j.hasResponse {
		j.lastErr = err
	}
	j.hasResponse = j.hasResponse || isResponse
	maps.DeleteFunc(j.warnedAt, func(_ string, at time.Time) bool { return time.Since(at) >= joinReminder })
	subject := addr // the text of a network error has a new port each time
	if isResponse {
		subject = err.Error()
	}
	if _, hasWarned := j.warnedAt[subject]; hasWarned {
		return
	}
	j.warnedAt[subject] = time.Now()
	text := "cannot join yet"
	if misconfig.Is(err) {
		text = "cannot join through this address"
	} else if j.certificates == nil && !isResponse && !errors.As(err, new(*net.DNSError)) {
		text += "; if the cluster is secured, start this node with --secure and LOCKD_INVITATION"
	}
	j.cfg.Logger.Warn().Err(err).Str("addr", addr).Msg(text)
}

// withUpgradeAdvice completes the text with which every release refuses a node that is too new for its cluster.
func withUpgradeAdvice(reason string) string {
	return strings.Replace(reason, "upgrade all nodes of the cluster first", formats.UpgradeAdvice, 1)
}

// isFromRESTPort reports whether a join request has met a server of HTTP/1, without or with TLS. gRPC passes on only
// the text of a connection's error.
func isFromRESTPort(err error) bool {
	return strings.Contains(err.Error(), "looked like an HTTP/1.1 header") ||
		strings.Contains(err.Error(), "tls: no application protocol")
}

// certificatesToJoin returns the certificates for the request to join, or nil if it is sent
// without encryption. With an invitation, the process sends it only to a node of the authority
// that the invitation names.
func certificatesToJoin(cfg *Config) (*transport.Certificates, error) {
	switch {
	case cfg.Certificates != nil:
		return cfg.Certificates, nil
	case cfg.Join.Invitation != "":
		authority, err := access.ParseInvitation(cfg.Join.Invitation)
		return transport.CertificatesToJoin(authority), err
	case cfg.RequireTLS:
		return nil, errNoInvitation
	}
	return nil, nil
}

var errNoInvitation = misconfig.Errorf("join: a secured cluster needs an invitation: run \"lockd access invite\" " +
	"with the name of this node on the machine of a member, and start this node with the command that it prints")

// LoadMembership reads the members of the cluster from a store, and the id of the cluster
// if the node has joined it. For a node of a new cluster, given has the first members,
// this node among them. For a node that joins, given has only the node itself, and
// members is nil until it has joined.
func LoadMembership(store storage.Store, given []routing.Member, joins bool) (cluster string, members []routing.Member, err error) {
	raw, err := store.NodeRecord(joinedClusterKey)
	if err != nil {
		return "", nil, fmt.Errorf("id of the joined cluster: %w", err)
	}
	isKnown, err := storage.LoadRecord(store, membersKey, &members)
	switch {
	case err != nil || !isKnown && joins:
		return "", nil, err
	case !isKnown && raw != nil:
		return "", nil, misconfig.Errorf("this node was stopped while it joined a cluster: start it with --join again")
	}
	members, err = checkedMembers(store, members, given)
	if err == nil && joins && raw == nil && len(members) == 1 {
		// Without this check, the node would serve alone, and grant the locks of the other cluster again.
		return "", nil, misconfig.Errorf("the data is of a cluster that this node has begun, and in which it is " +
			"alone, so it cannot join another one: start it without --join, or give it another --data-dir")
	}
	return string(raw), members, err
}
