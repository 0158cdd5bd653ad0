package client

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"
)

// Credentials tell a Client which nodes it can trust, and tell the nodes who the client
// is. All files are in PEM, except that of the token.
type Credentials struct {
	// CACertFile has the certificates of the authorities that sign those of the nodes. New
	// takes it from LOCKD_CACERT, or else uses ca.pem in LOCKD_CLIENT_DIR. The default is the
	// authorities of the system. A change is used within a second.
	CACertFile string
	// ClientCertFile and ClientKeyFile are shown to nodes that ask for a certificate. New
	// takes them from LOCKD_CLIENT_CERT and LOCKD_CLIENT_KEY. They are read again for each
	// connection.
	ClientCertFile, ClientKeyFile string
	// AccessToken is a token or a JWT. It is sent with each request, but over plain HTTP only to this machine.
	// New takes it from LOCKD_TOKEN. White space, quotes and "Bearer " around a token are ignored.
	AccessToken string
	// AccessTokenFile has the token, and takes precedence over AccessToken. New takes it
	// from LOCKD_TOKEN_FILE. A change is used within a second. A request that gets 401 is retried if the
	// file has changed, and for 30 seconds after the expiry of a JWT.
	//
	// Without either variable, New uses the file "token" in LOCKD_CLIENT_DIR. That file gives way to AccessToken.
	AccessTokenFile string
	// AccessTokenSource takes precedence over both. A request that gets 401 is retried as with a file.
	AccessTokenSource TokenSource
}

// TokenSource supplies access tokens that change, such as the JWTs of a platform.
type TokenSource interface {
	// AccessToken returns the token for the next request, or "" to send none. It is called from many goroutines, also
	// for renewals, so it must not block: get new tokens in the background, and return the last one meanwhile.
	AccessToken() string
}

// CredentialsFromEnvironment returns what the variables of the command line say.
func CredentialsFromEnvironment() Credentials {
	c := Credentials{
		CACertFile:      cmp.Or(os.Getenv("LOCKD_CACERT"), directoryFile("ca.pem")),
		ClientCertFile:  os.Getenv("LOCKD_CLIENT_CERT"),
		ClientKeyFile:   os.Getenv("LOCKD_CLIENT_KEY"),
		AccessToken:     accessTokenFromEnvironment(),
		AccessTokenFile: os.Getenv("LOCKD_TOKEN_FILE"),
	}
	if c.AccessToken == "" && c.AccessTokenFile == "" {
		c.AccessTokenFile = directoryFile("token")
	}
	return c
}

const (
	tokenPrefix = "lockd_"
	// malformedToken stands for a LOCKD_TOKEN that is neither a token of lockd nor a JWT. It fails every request.
	// With "" in its place, callers would fall back to other credentials, which may allow more.
	malformedToken = "(malformed token)"
)

// accessTokenFromEnvironment returns "" if LOCKD_TOKEN has the fencing tokens of "lockd run".
func accessTokenFromEnvironment() string {
	text := os.Getenv("LOCKD_TOKEN")
	token, err := parseToken(text)
	switch {
	case text == "", err == nil && strings.Trim(token, "0123456789,") == "":
		return ""
	case !strings.HasPrefix(token, tokenPrefix) && !jwtPattern.MatchString(token):
		return malformedToken
	}
	return token
}

// TLSConfig returns the configuration for connections to nodes.
func (c Credentials) TLSConfig() (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if c.CACertFile != "" {
		var err error
		if config.RootCAs, err = c.readCAs(); err != nil {
			variable := variableOf(c.CACertFile, "ca.pem", "LOCKD_CACERT")
			return nil, fmt.Errorf("the authorities of the nodes (%s): %w", variable, err)
		}
	}
	if c.ClientCertFile == "" && c.ClientKeyFile == "" {
		return config, nil
	}
	if _, err := c.clientCertificate(nil); err != nil {
		return nil, err
	}
	config.GetClientCertificate = c.clientCertificate
	return config, nil
}

func (c Credentials) readCAs() (*x509.CertPool, error) {
	text, err := readTextFile(c.CACertFile)
	if err != nil {
		return nil, err
	}
	return c.parseCAs(text)
}

func (c Credentials) parseCAs(text []byte) (*x509.CertPool, error) {
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("%s has no certificate in PEM (read as UTF-8)", c.CACertFile)
	}
	return pool, nil
}

func (c Credentials) clientCertificate(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
	if c.ClientCertFile == "" || c.ClientKeyFile == "" {
		return nil, errors.New("a client certificate needs two files: LOCKD_CLIENT_CERT and LOCKD_CLIENT_KEY")
	}
	certificate, certificateErr := readTextFile(c.ClientCertFile)
	key, keyErr := readTextFile(c.ClientKeyFile)
	const subject = "the client certificate (LOCKD_CLIENT_CERT, LOCKD_CLIENT_KEY)"
	if err := cmp.Or(certificateErr, keyErr); err != nil {
		return nil, fmt.Errorf("%s: %w", subject, err)
	}
	pair, err := tls.X509KeyPair(certificate, key)
	if err != nil {
		return nil, fmt.Errorf("%s in %s and %s (read as UTF-8): %w", subject, c.ClientCertFile, c.ClientKeyFile, err)
	}
	return &pair, nil
}

// fileInterval is the time between two reads of the token file, or of the CA file.
const fileInterval = time.Second

// fileToken is the content of Credentials.AccessTokenFile.
type fileToken struct {
	text   string
	readAt time.Time
	// isOutdated is set if the file has been malformed since it had text.
	isOutdated bool
}

// accessToken returns the token for the next request, or "" if there is none.
func (c *Client) accessToken() (string, error) {
	if source := c.Credentials.AccessTokenSource; source != nil {
		return source.AccessToken(), nil
	}
	file := c.tokenFile()
	if file == "" && c.Credentials.AccessToken == "" {
		return "", nil
	}
	if file == "" {
		token, err := parseToken(c.Credentials.AccessToken)
		if err != nil {
			return "", fmt.Errorf("the access token (LOCKD_TOKEN): %w", err)
		}
		return token, nil
	}
	if file == c.outerTokenFile {
		return "", c.outerTokenErr
	}
	if last := c.lastToken.Load(); last != nil && time.Since(last.readAt) < fileInterval {
		return last.text, nil
	}
	return c.readTokenFile()
}

// readTokenFile returns the token in the file. A file that is empty, missing or malformed is being replaced if it had a
// token before, which then still counts: held locks must not depend on whoever writes the file.
func (c *Client) readTokenFile() (string, error) {
	file, last := c.Credentials.AccessTokenFile, c.lastToken.Load()
	text, err := readTextFile(file)
	if len(text) > 0 {
		token, err := parseToken(string(text))
		if err != nil && last != nil {
			outdated := &fileToken{text: last.text, readAt: time.Now(), isOutdated: true}
			if c.lastToken.CompareAndSwap(last, outdated) && !last.isOutdated {
				c.warn(fmt.Sprintf("the access token in %s: %v; the last one stays in use", file, err))
			}
			return last.text, nil
		}
		if err != nil {
			return "", newTokenFileError(file, fmt.Errorf("%s (read as UTF-8): %w", file, err))
		}
		c.lastToken.Store(&fileToken{text: token, readAt: time.Now()})
		return token, nil
	}
	if last != nil {
		return last.text, nil
	}
	if err == nil {
		err = fmt.Errorf("%s is empty", file)
	}
	return "", newTokenFileError(file, err)
}

func newTokenFileError(file string, err error) error {
	return fmt.Errorf("the access token (%s): %w", variableOf(file, "token", "LOCKD_TOKEN_FILE"), err)
}

// Authorize adds the access token and ClusterID to a request, if the Client has them. Do and SendTo do
// that themselves. The error says that the token would cross the network in plain text, that
// either is malformed, or that the token's file cannot be read.
func (c *Client) Authorize(r *http.Request) error {
	cluster, err := c.wantedCluster()
	if err != nil {
		return err
	}
	if cluster != "" {
		r.Header.Set(clusterHeader, cluster)
	}
	token, err := c.accessToken()
	if err != nil || token == "" {
		return err
	}
	if !isConfidential(r.URL) {
		return newPlainTextError(r.URL.Scheme + "://" + r.URL.Host)
	}
	r.Header.Set("Authorization", "Bearer "+token)
	return nil
}

func newPlainTextError(node string) error {
	return fmt.Errorf("%s is not asked: the access token would cross the network unencrypted; "+
		"name an https:// address, or unset LOCKD_TOKEN and LOCKD_TOKEN_FILE", node)
}

// isConfidential reports whether nobody on the network can read requests to a URL.
func isConfidential(u *url.URL) bool {
	return u.Scheme == "https" || u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()
}

// canAuthorizeAt reports whether the Client may send its access token to a node, or has
// none.
func (c *Client) canAuthorizeAt(node string) bool {
	credentials := &c.Credentials
	if credentials.AccessToken == "" && credentials.AccessTokenFile == "" && credentials.AccessTokenSource == nil {
		return true
	}
	u, err := url.Parse(node)
	return err == nil && isConfidential(u)
}
