package main

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// The clients in this file stand for callers without a library. Each serves one worker and takes one lock at a time.
// One that keeps its connection moves to the leader, unless it stands for a caller behind a load balancer. One that
// reconnects is like a script, which knows no leader, so it takes each lock at the next node.

// restClient renews and releases a lock of lockd by sending its grant back.
type restClient struct {
	*httpConnection
	server        measuredServer
	node          int // index of the node that gets the acquires
	ignoresLeader bool
	acquireBody   []byte
}

func newRESTClient(s measuredServer, w lockWorkload, firstNode int) *restClient {
	c := &restClient{
		httpConnection: newHTTPConnection(s, w), server: s, node: firstNode, ignoresLeader: w.ignoresLeader,
		acquireBody: []byte(`{"ttl":"10m"}`),
	}
	if w.isPlainREST {
		c.sendsKeys, c.acquireBody = true, []byte(`{"ttl":"30s","wait":"50s","owner":"worker on host-17"}`)
	}
	if s.secret != "" {
		c.authorization = "Bearer " + s.secret
	}
	return c
}

func (c *restClient) newLocker(context.Context) (locker, error) { return c.lock, nil }

func (c *restClient) lock(_ context.Context, names []string) (grant, error) {
	node := c.server.addrs[c.node]
	namespace, lock, _ := strings.Cut(names[0], "/")
	path := "/v1/namespaces/" + namespace + "/locks/" + lock
	response, header, err := c.post(node, path+"/acquire", c.acquireBody)
	if err != nil {
		return grant{}, err
	}
	if c.reconnects {
		c.node = (c.node + 1) % len(c.server.addrs)
	} else if leader := header.Get("Lockd-Leader"); leader != "" && !c.ignoresLeader {
		node = c.server.ca.url(leader)
		if !slices.Contains(c.server.addrs, node) {
			return grant{}, fmt.Errorf("the leader %s is not among the nodes %v", node, c.server.addrs)
		}
		c.node = slices.Index(c.server.addrs, node)
	}
	granted := bytes.Clone(response)
	sendBackTo := func(path string) func() error {
		return func() error {
			_, _, err := c.post(node, path, granted)
			return err
		}
	}
	return grant{renew: sendBackTo(path + "/keepalive"), release: sendBackTo(path + "/release")}, nil
}

// gatewayClient uses etcd's JSON gateway. It logs in and gets its lease before the round, which favours etcd.
type gatewayClient struct {
	*httpConnection
	server measuredServer // with the leader's address first
	node   int            // index of the node that gets the requests
	lease  string         // its id, in decimal
}

func newGatewayClient(s measuredServer, w lockWorkload) *gatewayClient {
	return &gatewayClient{httpConnection: newHTTPConnection(s, w), server: s}
}

func (c *gatewayClient) newLocker(context.Context) (locker, error) {
	if c.server.secret != "" {
		login := fmt.Appendf(nil, `{"name":%q,"password":%q}`, etcdUser, c.server.secret)
		token, err := c.callForText("/v3/auth/authenticate", login, "token")
		if err != nil {
			return nil, err
		}
		c.authorization = token
	}
	var err error
	c.lease, err = c.callForText("/v3/lease/grant", []byte(`{"TTL":600}`), "ID")
	return c.lock, err
}

func (c *gatewayClient) lock(_ context.Context, names []string) (grant, error) {
	if c.reconnects {
		c.node = (c.node + 1) % len(c.server.addrs)
	}
	key := base64.StdEncoding.EncodeToString([]byte(names[0]))
	create := fmt.Appendf(nil, `{"compare":[{"key":%[1]q,"target":"CREATE","createRevision":"0"}],`+
		`"success":[{"requestPut":{"key":%[1]q,"lease":%[2]q}}]}`, key, c.lease)
	if _, err := c.call("/v3/kv/txn", create, "succeeded"); err != nil {
		return grant{}, err
	}
	lease := fmt.Appendf(nil, `{"ID":%q}`, c.lease)
	renew := func() error {
		_, err := c.call("/v3/lease/keepalive", lease, "TTL")
		return err
	}
	release := func() error {
		_, err := c.call("/v3/kv/deleterange", fmt.Appendf(nil, `{"key":%q}`, key), "deleted")
		return err
	}
	return grant{renew: renew, release: release}, nil
}

// call fails unless the response has the given member. The gateway reports a taken key or an expired lease with the
// status 200, and leaves out the member that is false or 0.
func (c *gatewayClient) call(path string, body []byte, member string) ([]byte, error) {
	response, _, err := c.post(c.server.etcdNodes[c.server.addrs[c.node]].httpURL, path, body)
	if err == nil && !bytes.Contains(response, []byte(`"`+member+`":`)) {
		return nil, fmt.Errorf("POST %s: no %q in %s", path, member, response)
	}
	return response, err
}

// callForText is call for a member whose value is needed.
func (c *gatewayClient) callForText(path string, body []byte, member string) (text string, err error) {
	response, err := c.call(path, body, member)
	if err != nil {
		return "", err
	}
	var members map[string]json.RawMessage
	if err := json.Unmarshal(response, &members); err != nil {
		return "", err
	}
	err = json.Unmarshal(members[member], &text)
	return text, err
}

// Close revokes the lease, which would otherwise expire during another measurement.
func (c *gatewayClient) Close() error {
	_, err := c.call("/v3/lease/revoke", fmt.Appendf(nil, `{"ID":%q}`, c.lease), "header")
	return errors.Join(err, c.httpConnection.Close())
}
