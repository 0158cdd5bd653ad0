package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"lockd/api"
)

// The HTTP transport retries on a new connection when an old one breaks. A refused certificate on the new one does not
// show that the request had no effect.
func TestRefusedClientCertificate(t *testing.T) {
	for name, wasServed := range map[string]bool{"from the start": false, "during a request": true} {
		t.Run(name, func(t *testing.T) {
			var isRefused atomic.Bool
			server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Method == http.MethodPost {
					isRefused.Store(true)
					panic(http.ErrAbortHandler)
				}
				w.WriteHeader(http.StatusNoContent)
			}))
			// With TLS 1.2, the alert arrives during the handshake, and cannot race with the writing of the request.
			server.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
				config := &tls.Config{Certificates: server.TLS.Certificates, MaxVersion: tls.VersionTLS12}
				if isRefused.Load() {
					config.ClientAuth, config.ClientCAs = tls.VerifyClientCertIfGiven, x509.NewCertPool()
				}
				return config, nil
			}}
			server.StartTLS()
			defer server.Close()
			key, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
			if err != nil {
				t.Fatal(err)
			}
			certificate := writeTestFile(t, "cert.pem", pemText("CERTIFICATE", server.Certificate().Raw))
			c := New(server.URL)
			defer c.Close()
			c.Credentials = Credentials{
				CACertFile: certificate, ClientCertFile: certificate,
				ClientKeyFile: writeTestFile(t, "key.pem", pemText("PRIVATE KEY", key)),
			}
			if isRefused.Store(!wasServed); wasServed {
				if err := c.Do(t.Context(), Request{Path: "/healthz"}, nil); err != nil {
					t.Fatal(err)
				}
			}
			change := Request{Method: http.MethodPost, Path: "/v1/leases", IdempotencyKey: "key"}
			_, err = c.send(t.Context(), &change, time.Minute, nil)
			if err == nil || errors.As(err, new(unsentError)) == wasServed {
				t.Fatalf("error %v; unsent: %v", err, errors.As(err, new(unsentError)))
			}
			if wasServed {
				return
			}
			err = c.Do(t.Context(), change, nil)
			if codeOf(err) != api.Unavailable || !strings.Contains(err.Error(), "--client-ca") {
				t.Errorf("code %q: %v", codeOf(err), err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if _, err := c.Lock(ctx, Exclusive("jobs/a")); !isClientCertificateRefused(err) || ctx.Err() != nil {
				t.Errorf("Lock did not fail with the refusal: %v", err)
			}
		})
	}
}

func TestCertificateForAnotherName(t *testing.T) {
	server := httptest.NewTLSServer(http.NotFoundHandler()) // its certificate is not for localhost
	defer server.Close()
	c := New(strings.Replace(server.URL, "127.0.0.1", "localhost", 1))
	c.HTTPClient = server.Client()
	defer c.Close()
	_, err := c.send(t.Context(), &Request{Path: "/v1/cluster"}, callTimeout, nil)
	if err == nil || !strings.Contains(err.Error(), "allowed-hosts") {
		t.Errorf("got %v, want advice", err)
	}
}
