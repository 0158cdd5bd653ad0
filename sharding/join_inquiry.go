package sharding

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"time"

	"lockd/consensus"
	"lockd/consensus/founding"
	"lockd/consensus/storage"
	"lockd/consensus/transport"
	"lockd/internal/formats"
	"lockd/lease"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// inquiryTimeout is how long a starting node waits for a silent peer. It outlasts two lost SYN packets, because
// the network of a new pod may need a moment.
const inquiryTimeout = 5 * time.Second

// CheckPeerReleases returns an error if the store is of a cluster that is too old for a rolling upgrade, and one of
// its other members still runs an earlier release. It stores nothing, so the node can return to the release that it
// had. Members that do not respond are taken to be stopped, as they are in a full restart.
//
// Call it before Open, and like FindRunningCluster while cfg.Listener refuses connections.
func CheckPeerReleases(ctx context.Context, cfg Config) error {
	data, err := storage.LoadDataFormat(cfg.Store)
	if err != nil || data.FormatNumber == 0 || data.FormatNumber >= formats.Oldest {
		return err
	}
	if err := checkData(&cfg); err != nil {
		return err
	}
	var members []routing.Member
	if _, err := storage.LoadRecord(cfg.Store, membersKey, &members); err != nil {
		return err
	}
	cfg.Certificate.OnChange = nil // it may write files
	certificates := cmp.Or(cfg.Certificates, transport.NewIssuedCertificates())
	if _, err := openCertificateKeeper(&cfg, certificates); err != nil {
		return err
	}
	cfg.Hello.NewestFormat, cfg.Hello.OldestFormat = lease.Format, formats.Oldest
	timeouts := routing.Config{ElectionTimeout: cfg.ElectionTimeout}
	limited, cancel := context.WithTimeout(ctx, timeouts.ScaleTimeout(inquiryTimeout))
	defer cancel()
	err = consensus.CheckPeerFormats(limited, consensus.Config{
		Name: cfg.Name, Boot: newRandomNumber(rand.Reader), Hello: cfg.Hello, Logger: cfg.Logger,
		Dialer: cfg.Dialer, Certificates: certificates,
		Members: PeersByNodeID(withGivenAddresses(members, cfg.Cluster.InitialMembers)),
	}, cfg.Store)
	return cmp.Or(err, ctx.Err()) // if ctx has ended, the peers had no chance to respond
}

// FindRunningCluster lets a node without data join with the settings of a founder (R34). If the store is empty, it
// queries the other initial members and cfg.Join.Callers, and returns the addresses for cfg.Join if they have a cluster.
// It returns an error if this node's name belongs to another data directory, unless cfg.Join.RejoinIfEmpty is set. It
// stores nothing, so the store is still empty when the operator has removed that node.
//
// A store for which HasUnfinishedFounding holds counts as empty too. The caller must clear it before it joins.
//
// Call it before Open. The initial members may all be in this call together, so cfg.Listener should refuse
// connections meanwhile, or each waits for the others until its time limit.
func FindRunningCluster(ctx context.Context, cfg Config) (joinAddrs []string, err error) {
	lacksCertificate := cfg.RequireTLS && cfg.Certificates == nil // such a node needs an invitation
	if len(cfg.Join.Addrs) > 0 || lacksCertificate {
		return nil, nil
	}
	isVacant, err := IsEmpty(cfg.Store)
	if err == nil && !isVacant {
		isVacant, err = HasUnfinishedFounding(cfg.Store)
	}
	if err != nil || !isVacant {
		return nil, err
	}
	if err := checkData(&cfg); err != nil {
		return nil, err
	}
	nonce, err := cfg.Store.NodeRecord(joinNonceKey)
	if err != nil {
		return nil, err
	}
	peers := slices.DeleteFunc(slices.Concat(cfg.Cluster.InitialMembers, cfg.Join.Callers), func(m routing.Member) bool {
		return m.Name == cfg.Name
	})
	addrs, standings := make([]string, len(peers)), make([]founding.Standing, len(peers))
	var inquiries sync.WaitGroup
	for i, peer := range peers {
		addrs[i] = peer.PeerAddr
		inquiries.Go(func() {
			response, err := inquire(ctx, &cfg, peer.PeerAddr, founding.Inquiry{
				From: cfg.Name, To: peer.Name, Nonce: nonce,
			})
			standings[i] = response.Standing
			if err != nil { // as is usual while a new cluster starts
				cfg.Logger.Debug().Err(err).Str("peer", peer.Name).Msg("cannot query a peer for its cluster")
			}
		})
	}
	inquiries.Wait()
	if err := ctx.Err(); err != nil {
		return nil, err // the peers had no chance to object
	}
	if cfg.Join.RejoinIfEmpty {
		return founding.DecideRejoin(cfg.Name, addrs, standings)
	}
	return founding.Decide(cfg.Name, addrs, standings)
}

// IsEmpty reports whether a node has neither joined a cluster with a store, nor begun to found or restore one.
func IsEmpty(store storage.Reader) (bool, error) {
	members, err := store.NodeRecord(membersKey)
	return members == nil && err == nil, err
}

// HasUnfinishedFounding reports whether a node has begun to found a cluster together with peers, and has never learned
// of one. Such a store has no lease, and nothing that a running cluster needs. It is false for a store that was
// restored, or whose node has ever been a member.
func HasUnfinishedFounding(store storage.Reader) (bool, error) {
	var members []routing.Member
	if _, err := storage.LoadRecord(store, membersKey, &members); err != nil || len(members) < 2 {
		return false, err
	}
	return hasNoCluster(store)
}

func inquire(ctx context.Context, cfg *Config, addr string, q founding.Inquiry) (founding.Response, error) {
	unknown := founding.Response{Standing: founding.Unknown}
	payload, err := q.Encode()
	if err != nil {
		return unknown, err
	}
	timeouts := routing.Config{ElectionTimeout: cfg.ElectionTimeout}
	ctx, cancel := context.WithTimeout(ctx, timeouts.ScaleTimeout(inquiryTimeout))
	defer cancel()
	response, err := transport.SendJoinRequest(ctx, cfg.Dialer, cfg.Certificates, addr, payload)
	if err == nil {
		return founding.DecodeResponse(response)
	}
	if cfg.Certificates != nil {
		return unknown, err
	}
	// A cluster that was secured after its founding drops plain connections, which must not pass for silence.
	isSecured, probeErr := transport.HasCertificate(ctx, cfg.Dialer, addr)
	if isSecured {
		return founding.Response{Standing: founding.Secured}, nil
	}
	return unknown, errors.Join(err, probeErr)
}

// respondToInquiry returns an encoded founding.Response.
func (n *Node) respondToInquiry(ctx context.Context, from transport.PeerIdentity, payload []byte) ([]byte, error) {
	q, err := founding.DecodeInquiry(payload)
	if err != nil {
		return nil, err
	}
	if n.core.system.OwnCertificates {
		if err := from.CheckNode(q.From, 0); err != nil {
			return nil, err
		}
	}
	var response founding.Response
	if response.Standing, err = n.findStanding(ctx, q); err != nil {
		return nil, err
	}
	if q.WantsWaiting && q.To == n.cfg.Name && n.isWaiting() {
		response.Waiting = new(n.gate.state())
	}
	return response.Encode()
}

// findStanding needs no majority: a lone survivor must keep two empty nodes from founding a second cluster.
func (n *Node) findStanding(ctx context.Context, q founding.Inquiry) (founding.Standing, error) {
	adopted, err := LoadAdoptedIndex(n.cfg.Store)
	if err != nil || adopted == 0 || q.To != n.cfg.Name {
		return founding.Unknown, err
	}
	t, err := n.awaitTopology(ctx) // after a restart, the log is being replayed
	if err != nil {
		return "", transport.Postponef("%w", err)
	}
	if len(t.Authorities) > 0 && !n.core.system.OwnCertificates {
		return founding.Unknown, nil // the sender has proven nothing, and strangers learn no names
	}
	return standingOf(q, t), nil
}

// standingOf looks up the sender of an inquiry.
func standingOf(q founding.Inquiry, t *routing.Topology) founding.Standing {
	i := slices.IndexFunc(t.Nodes, func(n *shardpb.Node) bool { return n.Name == q.From })
	if i < 0 {
		return founding.Vacant // the sender cannot found a cluster together with this node
	}
	member := t.Nodes[i]
	hasJoined := len(member.Nonce) > 0
	if hasJoined && bytes.Equal(member.Nonce, q.Nonce) {
		return founding.Vacant // the sender was admitted, and has missed the reply
	}
	if hasJoined || member.Store != "" {
		return founding.Taken
	}
	return founding.Unknown // one of the first nodes starts late
}
