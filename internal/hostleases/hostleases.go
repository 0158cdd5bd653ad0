// Package hostleases finds the leases of one host and ends them, for "lockd leases end --host" and its web form.
//
// Both first show a Selection, and later end the leases in it one by one, by id. So a lease that appears in between is
// never ended, and each lease has its own access check and its own lines in the audit log.
package hostleases

import (
	"errors"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"lockd/api"
	"lockd/internal/longlease"
)

// Cluster is the REST API, called as the operator. Its methods must be safe for concurrent use.
type Cluster interface {
	// ListLeases sends GET /v1/leases.
	ListLeases(query url.Values) (api.LeasePage, error)
	// EndLease sends POST /v1/leases/{id}/force-release. If err is a response of the API, refusal has it too.
	EndLease(id string, request *api.ForceReleaseRequest) (taken api.Revocation, refusal *api.Problem, err error)
}

// The default owners of lockd's clients.
var (
	commandOwner = regexp.MustCompile(`^[^:]+@([\w.-]+)(?:$|: )`) // "ci@host-3: deploy, process 7"
	libraryOwner = regexp.MustCompile(` on ([\w.-]+)$`)           // "worker.py on host-3"
)

// HostOf returns the host in an owner that has one of the clients' default forms, or "".
func HostOf(owner string) string {
	for _, form := range []*regexp.Regexp{commandOwner, libraryOwner} {
		if match := form.FindStringSubmatch(owner); match != nil {
			return match[1]
		}
	}
	return ""
}

// CheckHost refuses a text that cannot be the name of a host.
func CheckHost(host string) error {
	if !strings.ContainsFunc(host, isAlphanumeric) {
		return errors.New("the name of a host needs a letter or a digit")
	}
	return nil
}

// NamesHost reports whether an owner belongs to a host. In a default owner only the host counts, because the user
// "jenkins" also works on other hosts than "jenkins". Any other owner must have the name as a whole word.
func NamesHost(owner, host string) bool {
	if named := HostOf(owner); named != "" {
		return named == host
	}
	for at := range len(owner) {
		rest, hasHost := strings.CutPrefix(owner[at:], host)
		if !hasHost {
			continue
		}
		before, _ := utf8.DecodeLastRuneInString(owner[:at])
		after, _ := utf8.DecodeRuneInString(rest)
		isUser := after == '@'
		if !continuesName(before) && !continuesName(after) && !isUser {
			return true
		}
	}
	return false
}

func isAlphanumeric(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }

// continuesName includes the dot, because host-3.east and host-3.west are different hosts.
func continuesName(r rune) bool { return isAlphanumeric(r) || strings.ContainsRune("-_.", r) }

// maxOtherOwners bounds Selection.OtherOwners.
const maxOtherOwners = 3

// Selection is the leases of a host at one time.
type Selection struct {
	Host   string
	Leases []api.Lease // in order of id
	ReadAt time.Time   // when the last page had arrived
	// Long has the host's long leases that hold locks, which are not selected. A freeze does not depend on the host
	// where somebody typed it, and a lease that guards a reboot must stay precisely if its host does not return.
	Long []api.Lease
	// Others counts the leases that a search for the name finds too, such as those of host-38 for host-3.
	// OtherOwners has some of their owners.
	Others      int
	OtherOwners []string
}

// Select reads the leases of a host that the operator may see. Only the owner of a lease counts, and not one that an
// acquire has given to a single lock: the lease's other locks can be another host's.
func Select(cluster Cluster, host string) (*Selection, error) {
	if err := CheckHost(host); err != nil {
		return nil, err
	}
	s := &Selection{Host: host}
	query := url.Values{"owner": {host}, "limit": {strconv.Itoa(api.MaxPageItems)}}
	for {
		page, err := cluster.ListLeases(query)
		if err != nil {
			return nil, err
		}
		for i := range page.Leases {
			s.add(&page.Leases[i])
		}
		if page.Next == "" {
			s.ReadAt = time.Now()
			return s, nil
		}
		query.Set("after", page.Next)
	}
}

func (s *Selection) add(l *api.Lease) {
	if NamesHost(l.Owner, s.Host) {
		if longlease.IsLong(&l.LeaseState) && len(l.Locks) > 0 {
			s.Long = append(s.Long, *l)
		} else {
			s.Leases = append(s.Leases, *l)
		}
		return
	}
	s.Others++
	if len(s.OtherOwners) < maxOtherOwners && !slices.Contains(s.OtherOwners, l.Owner) {
		s.OtherOwners = append(s.OtherOwners, l.Owner)
	}
}

// Summary describes a list of leases.
type Summary struct {
	Locks, Waits int
	// HeardMillis is the time since the latest sign of life of any lease, nil if none is known.
	HeardMillis *int64
	// LockDelay is the longest time for which a lock stays closed if the leases are ended safely.
	LockDelay time.Duration
	// ExpiresIn is the time after which all leases have expired if none is renewed, 0 if that is not known.
	ExpiresIn time.Duration
}

// Summarize returns the Summary of leases.
func Summarize(leases []api.Lease) (Summary, error) {
	var s Summary
	for i := range leases {
		l := &leases[i]
		s.Locks += len(l.Locks)
		s.Waits += len(l.Waiting)
		s.ExpiresIn = max(s.ExpiresIn, time.Duration(l.ExpiresInMillis)*time.Millisecond)
		if l.HeardMillis != nil && (s.HeardMillis == nil || *l.HeardMillis < *s.HeardMillis) {
			s.HeardMillis = l.HeardMillis
		}
		delay, err := l.SafeLockDelay()
		if err != nil {
			return Summary{}, err
		}
		if len(l.Locks) > 0 {
			s.LockDelay = max(s.LockDelay, delay)
		}
	}
	return s, nil
}
