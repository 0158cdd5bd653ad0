//go:build conformance

package conformance

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"lockd/client"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testissuer"
	"lockd/test/internal/adapter"
)

const jwtSubject = "job"

// lastingAudience selects the issuer whose leases are renewed by their secrets. The other one needs a valid JWT.
const lastingAudience = "lockd-lasting"

// The lifetimes of JWTs.
const (
	lastingJWT = time.Hour
	briefJWT   = 5 * time.Second
	expiredJWT = -time.Hour
)

// trust makes a secured cluster accept the JWTs of an issuer. It runs before the scenarios, so that they do not disturb
// each other with access changes.
func (c *cluster) trust(t proc.T, issuer *testissuer.Issuer) {
	c.issuer = issuer
	rules := map[string][]string{"rules": {"lock"}}
	for name, audience := range map[string]string{"ci": testissuer.Audience, "lasting": lastingAudience} {
		settings := map[string]any{"url": issuer.URL, "audience": audience, "renew_by_secret": name == "lasting"}
		c.do(t, client.Request{Method: http.MethodPut, Path: "/v1/access/issuers/" + name, Body: settings}, nil)
		path := "/v1/access/grants/" + name + ":" + jwtSubject
		c.do(t, client.Request{Method: http.MethodPut, Path: path, Body: rules}, nil)
	}
}

// A tokenFile is the LOCKD_TOKEN_FILE of the client under test. It counts the requests that the node has refused.
type tokenFile struct {
	scene    *scene
	path     string
	refusals atomic.Int64
}

func (s *scene) newTokenFile(lifetime time.Duration) *tokenFile {
	f := &tokenFile{scene: s, path: filepath.Join(s.t.TempDir(), "jwt")}
	f.write(lifetime)
	s.proxy.inject(f.countRefusals)
	return f
}

func (f *tokenFile) variable() string { return "LOCKD_TOKEN_FILE=" + f.path }

func (f *tokenFile) countRefusals(r request, forward handler) (response, error) {
	out, err := forward(r)
	if out.status == http.StatusUnauthorized {
		f.refusals.Add(1)
	}
	return out, err
}

// write replaces the file with a new JWT. A fault may call it.
func (f *tokenFile) write(lifetime time.Duration) {
	f.replace(f.scene.cluster.issuer.JWT(jwtSubject, lifetime) + "\n")
	f.scene.log.Printf("the file has a JWT for %v", lifetime)
}

func (f *tokenFile) replace(text string) {
	s, next := f.scene, f.path+".new"
	if err := errors.Join(os.WriteFile(next, []byte(text), 0o600), os.Rename(next, f.path)); err != nil {
		s.t.Errorf("replace the token file: %v", err)
	}
}

// A JWT works in the variable too. One that has expired long ago fails even an endless wait.
func jwt(s *scene) {
	c := s.startClient(shortTTL, "LOCKD_TOKEN=Bearer "+s.cluster.issuer.JWT(jwtSubject, lastingJWT)+"\n")
	s.release(s.acquire(c, adapter.Forever, s.lock), s.lock)

	c = s.startClient(shortTTL, s.newTokenFile(expiredJWT).variable())
	err := s.requireNoGrant(c.Begin(adapter.Acquire(adapter.Forever, s.lock)))
	if strings.Contains(err.Error(), "eyJ") {
		s.t.Fatalf("the error shows the JWT: %v", err)
	}
}

// A wait outlives its JWT, even if the successor is late.
func jwtExpiresInWait(s *scene) {
	file := s.newTokenFile(expiredJWT) // the brief one must not run out while the client starts
	c := s.startClient(shortTTL, file.variable())
	held, err := s.rival(0, shortTTL).Lock(s.ctx, client.Exclusive(s.lock))
	if err != nil {
		s.t.Fatalf("the rival: %v", err)
	}
	file.write(briefJWT)
	call := c.Begin(adapter.Acquire(adapter.Forever, s.lock))
	s.await("the client retries with the expired JWT", func() bool {
		s.requireWaiting(call)
		return file.refusals.Load() > 3 // the first JWT, and two overlapping requests
	})
	file.write(lastingJWT)
	s.awaitQueued(call, s.lock)
	if err := held.Unlock(); err != nil {
		s.t.Fatalf("the rival's release: %v", err)
	}
	s.requireGrant(call, s.lock)
	s.release(call, s.lock)
}

// A holder survives the gap between two JWTs (R42).
func jwtExpiresInHold(s *scene) {
	file := s.newTokenFile(lastingJWT)
	call := s.acquire(s.startClient(shortTTL, file.variable()), adapter.Forever, s.lock)
	s.proxy.inject(func(r request, forward handler) (response, error) {
		out, err := file.countRefusals(r, forward)
		if out.status == http.StatusUnauthorized && file.refusals.Load() == 2 {
			file.write(lastingJWT)
		}
		return out, err
	})
	file.write(0)
	s.requireKept(call, s.lock)
	if file.refusals.Load() == 0 {
		s.t.Fatalf("the client has not read the file again")
	}
	s.release(call, s.lock)
}

// A holder keeps and releases its lock after its JWT has expired, and the source of the next one has failed (R42).
func jwtSourceFails(s *scene) {
	sign := func(lifetime time.Duration) string {
		return s.cluster.issuer.Sign(testissuer.Claims{"aud": lastingAudience, "exp": time.Now().Add(lifetime).Unix()})
	}
	file := s.newTokenFile(lastingJWT)
	file.replace(sign(lastingJWT))
	call := s.acquire(s.startClient(shortTTL, file.variable()), adapter.Forever, s.lock)
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if strings.HasPrefix(r.header.Get("Authorization"), "Bearer ey") {
			r.header.Set("Authorization", "Bearer "+sign(expiredJWT))
		}
		return forward(r)
	})
	file.replace("<h1>502 Bad Gateway</h1>")
	s.requireKept(call, s.lock)
	s.release(call, s.lock)
}

// The response to an acquire is lost, and its retry is refused. With the next JWT, the client still finds the grant, by
// its key or its lane.
func jwtExpiresInRetry(s *scene) {
	file := s.newTokenFile(lastingJWT)
	s.injectInTurn("acquire", dropResponse, func(r request, forward handler) (response, error) {
		r.header.Set("Authorization", "Bearer "+s.cluster.issuer.JWT(jwtSubject, expiredJWT))
		file.write(lastingJWT)
		return forward(r)
	})
	s.release(s.acquire(s.startClient(shortTTL, file.variable()), 0, s.lock), s.lock)
}

// makeRefusalsFinal is the flaw of a client that reports every 401.
func makeRefusalsFinal(r request, forward handler) (response, error) {
	out, err := forward(r)
	if out.status == http.StatusUnauthorized {
		out.status = http.StatusForbidden
	}
	return out, err
}
