package founding

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
)

// Inquiry is what a node without data sends to the other nodes of its --cluster before it stores anything. Its flags
// cannot tell it whether it is about to found a cluster, or has lost its disk.
//
// An inquiry travels as a request to join, because its sender has no raft id. It changes nothing at its receiver.
type Inquiry struct {
	From, To string // names of nodes
	// Nonce is that of an earlier request to join, if the sender has made one.
	Nonce []byte
	// WantsWaiting asks for Response.Waiting. A release that does not know it responds with a Standing alone.
	WantsWaiting bool `json:",omitzero"`
}

// inquiryPrefix cannot begin a protobuf message, so a release without inquiries refuses one, and admits nobody.
const inquiryPrefix = "\x00inquiry"

// IsInquiry reports whether the payload of a request to join is an Inquiry.
func IsInquiry(payload []byte) bool { return bytes.HasPrefix(payload, []byte(inquiryPrefix)) }

// Encode returns the payload of a request to join.
func (inquiry Inquiry) Encode() ([]byte, error) {
	body, err := json.Marshal(inquiry)
	return append([]byte(inquiryPrefix), body...), err
}

// DecodeInquiry decodes a payload for which IsInquiry is true.
func DecodeInquiry(payload []byte) (inquiry Inquiry, err error) {
	if err := json.Unmarshal(bytes.TrimPrefix(payload, []byte(inquiryPrefix)), &inquiry); err != nil {
		return Inquiry{}, fmt.Errorf("malformed inquiry: %w", err)
	}
	return inquiry, nil
}

// Response is the response to an Inquiry.
type Response struct {
	Standing Standing
	// Waiting is set if the inquiry wants it, and the receiver waits for a cluster. Its Standing is then Unknown.
	Waiting *Waiting
}

// Encode returns Waiting as a JSON object if it is set, and otherwise the text of the Standing.
func (r Response) Encode() ([]byte, error) {
	if r.Waiting == nil {
		return []byte(r.Standing), nil
	}
	return json.Marshal(r.Waiting)
}

// DecodeResponse is the inverse of Response.Encode.
func DecodeResponse(payload []byte) (Response, error) {
	if !bytes.HasPrefix(payload, []byte("{")) {
		return Response{Standing: Standing(payload)}, nil
	}
	var waiting Waiting
	if err := json.Unmarshal(payload, &waiting); err != nil {
		return Response{Standing: Unknown}, fmt.Errorf("malformed response to an inquiry: %w", err)
	}
	return Response{Standing: Unknown, Waiting: &waiting}, nil
}

// Standing is what the receiver's cluster knows about the sender's name. It may be stale.
type Standing string

const (
	// Unknown is no reason against founding. A node that does not respond counts as this.
	Unknown Standing = "unknown"
	// Taken means that a member has the name, and another data directory.
	Taken Standing = "taken"
	// Vacant means that the receiver has a cluster, in which no other node has this name.
	Vacant Standing = "vacant"
	// Secured is no response. It stands for a peer that uses TLS, while the sender has no certificate.
	Secured Standing = "secured"
)

// Decide returns the addresses through which a node without data must join, or an error if it must not start. With
// neither, it starts as one of the first nodes of a cluster. addrs and standings have one item for each peer.
//
// Vacant outranks Taken, because a peer that is cut off may have missed the removal. The opposite mistake is harmless:
// the system group's log decides on the join, and refuses a name that is in use.
func Decide(name string, addrs []string, standings []Standing) (joinAddrs []string, err error) {
	takenAt := ""
	for i, s := range standings {
		switch s {
		case Vacant:
			joinAddrs = append(joinAddrs, addrs[i])
		case Taken:
			takenAt = addrs[i]
		case Secured:
			return nil, fmt.Errorf("the cluster at %s is secured, and node %q has no data and no certificate. Start it "+
				"with its old data, or its --peer-cert. Otherwise remove it from the cluster, and replace --cluster "+
				"with --join and LOCKD_INVITATION (lockd access invite)", addrs[i], name)
		}
	}
	if len(joinAddrs) > 0 || takenAt == "" {
		return joinAddrs, nil
	}
	return nil, fmt.Errorf("node %[1]q is a member of the cluster at %[2]s with another data directory, and this one "+
		"is empty. Start it with its old data. If that is lost, run \"lockd cluster remove %[1]s --force\" while all "+
		"other nodes are up, and start this one again: it then joins as a new node. With --rejoin-if-empty, it "+
		"does that by itself", name, takenAt)
}

// DecideRejoin is Decide for a node that may take its name back from a member (R46). If the name is taken, it joins
// through all its peers, because the one that has responded may be gone before the others have a majority again.
func DecideRejoin(name string, addrs []string, standings []Standing) (joinAddrs []string, err error) {
	isTaken := slices.Contains(standings, Taken)
	if !isTaken || slices.Contains(standings, Vacant) || slices.Contains(standings, Secured) {
		return Decide(name, addrs, standings)
	}
	return addrs, nil
}
