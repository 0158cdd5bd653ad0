package connect

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"lockd/client"
)

const (
	githubAudienceVariable = "LOCKD_GITHUB_AUDIENCE"
	// The runner sets these two only in a job that may request a JWT.
	githubURLVariable   = "ACTIONS_ID_TOKEN_REQUEST_URL"
	githubTokenVariable = "ACTIONS_ID_TOKEN_REQUEST_TOKEN"
)

const (
	jwtFetchTimeout = 10 * time.Second
	// minLoginPatience is how long a command retries the first JWT even if it may not wait for a lock.
	minLoginPatience = 10 * time.Second
	// minLoginAttempts keeps one request that hangs from using up that time.
	minLoginAttempts = 4
	// jwtRetryDelay doubles with each failure, up to maxJWTRetryDelay.
	jwtRetryDelay    = 250 * time.Millisecond
	maxJWTRetryDelay = 10 * time.Second
	maxJWTInterval   = time.Minute
	maxJWTResponse   = 64 << 10
)

// EndlessWait is the wait of a command that has no time limit.
const EndlessWait time.Duration = math.MaxInt64

// githubLogin is a client.TokenSource with the JWT of a GitHub Actions job. It replaces the JWT in the background and
// keeps the last one while that fails, so that a renewal or a release never waits for GitHub.
type githubLogin struct {
	audience  string
	report    func(string)
	transport http.RoundTripper // nil for the default
	current   atomic.Pointer[githubJWT]

	stopRefresh context.CancelFunc // nil until start has succeeded
	refresher   sync.WaitGroup
}

type githubJWT struct {
	text   string
	expiry time.Time
}

// AccessToken implements client.TokenSource.
func (g *githubLogin) AccessToken() string {
	if jwt := g.current.Load(); jwt != nil {
		return jwt.text
	}
	return ""
}

// isPending reports whether there is a login that has not been started. g may be nil.
func (g *githubLogin) isPending() bool { return g != nil && g.stopRefresh == nil }

// start gets the first JWT, and refreshes it until close. It retries for as long as the command may wait, and for
// minLoginPatience at least. It does nothing unless the login is pending.
func (g *githubLogin) start(ctx context.Context, maxWait time.Duration) error {
	if !g.isPending() {
		return nil
	}
	request, err := newJWTRequest(g.audience)
	if err != nil {
		return fmt.Errorf("%s: %w", githubAudienceVariable, err)
	}
	if err := g.fetchFirst(ctx, request, max(maxWait, minLoginPatience)); err != nil {
		return fmt.Errorf("%s: get the job's JWT: %w", githubAudienceVariable, err)
	}
	ctx, g.stopRefresh = context.WithCancel(context.WithoutCancel(ctx))
	g.refresher.Go(func() { g.refresh(ctx, request) })
	return nil
}

// fetchFirst makes its last attempt when patience is over.
func (g *githubLogin) fetchFirst(ctx context.Context, request *http.Request, patience time.Duration) error {
	began, hasWarned := time.Now(), false
	var rejectedAt time.Time // the first of the latest rejections in a row
	for failures := 1; ; failures++ {
		err := g.fetch(ctx, request)
		if errors.As(err, new(requestRejectedError)) {
			rejectedAt = cmp.Or(rejectedAt, time.Now())
		} else {
			rejectedAt = time.Time{}
		}
		elapsed := time.Since(began)
		left := patience - elapsed
		if !rejectedAt.IsZero() {
			left = min(left, minLoginPatience-time.Since(rejectedAt))
		}
		isOver := left <= 0 && failures >= minLoginAttempts
		if err == nil || errors.Is(err, errJWTRefused) || isOver || ctx.Err() != nil {
			return err
		}
		if elapsed >= minLoginPatience && !hasWarned {
			g.report(fmt.Sprintf("warning: still trying to get the job's JWT: %v", err))
			hasWarned = true
		}
		if !sleep(ctx, min(retryDelayAfter(failures), left)) {
			return err
		}
	}
}

// close stops the refresh. g may be nil.
func (g *githubLogin) close() {
	if g != nil && g.stopRefresh != nil {
		g.stopRefresh()
		g.refresher.Wait()
	}
}

func (g *githubLogin) refresh(ctx context.Context, request *http.Request) {
	failures := 0
	for delay := g.refreshDelay(); sleep(ctx, delay); {
		err := g.fetch(ctx, request)
		if err == nil {
			failures, delay = 0, g.refreshDelay()
			continue
		}
		if failures == 0 && ctx.Err() == nil {
			g.report(fmt.Sprintf("warning: the job's JWT was not refreshed, so the last one stays in use: %v", err))
		}
		failures++
		delay = retryDelayAfter(failures)
	}
}

// refreshDelay leaves at least two thirds of a JWT's life for retries.
func (g *githubLogin) refreshDelay() time.Duration {
	left := time.Until(g.current.Load().expiry)
	if left <= 0 { // this machine's clock is ahead
		return maxJWTRetryDelay
	}
	return min(max(left/3, jwtRetryDelay), maxJWTInterval)
}

// retryDelayAfter has a random part, which keeps the jobs of one outage apart.
func retryDelayAfter(failures int) time.Duration {
	const maxDoublings = 10
	delay := min(jwtRetryDelay<<min(failures-1, maxDoublings), maxJWTRetryDelay)
	return delay/2 + rand.N(delay/2)
}

// sleep reports whether the delay has passed before ctx was done.
func sleep(ctx context.Context, delay time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(delay):
		return true
	}
}

func newJWTRequest(audience string) (*http.Request, error) {
	address, token := os.Getenv(githubURLVariable), os.Getenv(githubTokenVariable)
	if address == "" || token == "" {
		return nil, fmt.Errorf(`%s or %s is not set: a GitHub Actions job needs "id-token: write" in its permissions, `+
			"which pull requests from forks do not get", githubURLVariable, githubTokenVariable)
	}
	request, err := http.NewRequest(http.MethodGet, address, nil)
	if err != nil || request.URL.Scheme != "https" && (request.URL.Scheme != "http" || IsElsewhere(request.URL.Host)) {
		return nil, fmt.Errorf("%s is not an https:// URL", githubURLVariable)
	}
	query := request.URL.Query()
	query.Set("audience", audience)
	request.URL.RawQuery = strings.ReplaceAll(query.Encode(), "+", "%20")
	request.Header.Set("Authorization", "Bearer "+token)
	request.Header.Set("Accept", "application/json")
	return request, nil
}

// errJWTRefused marks a response that a retry would not change.
var errJWTRefused = errors.New(`check that the job is still running, and has the permission "id-token: write"`)

// requestRejectedError marks a response that blames the request, such as a redirect or 404. It is probably permanent,
// so a command does not spend its whole wait on it.
type requestRejectedError struct{ error }

// fetch replaces the current JWT. Its errors have neither the URL nor the response, which may contain secrets.
func (g *githubLogin) fetch(ctx context.Context, request *http.Request) error {
	ctx, cancel := context.WithTimeout(ctx, jwtFetchTimeout)
	defer cancel()
	// A redirect could take the runner's token to plain HTTP.
	noRedirects := http.Client{
		Transport:     g.transport,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	host := request.URL.Host
	response, err := noRedirects.Do(request.Clone(ctx))
	if err != nil {
		if withURL, ok := errors.AsType[*url.Error](err); ok {
			err = withURL.Err
		}
		return fmt.Errorf("%s: %w", host, err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return newJWTStatusError(host, response.StatusCode)
	}
	body, err := io.ReadAll(io.LimitReader(response.Body, maxJWTResponse))
	if err != nil {
		return fmt.Errorf("%s: %w", host, err)
	}
	jwt := parseJWTResponse(body)
	if jwt == nil {
		return fmt.Errorf("the response of %s has no JWT", host)
	}
	g.current.Store(jwt)
	return nil
}

func newJWTStatusError(host string, status int) error {
	err := fmt.Errorf("%s responds with status %d", host, status)
	if status == http.StatusUnauthorized || status == http.StatusForbidden {
		return fmt.Errorf("%w; %w", err, errJWTRefused)
	}
	isTransient := status >= http.StatusInternalServerError ||
		status == http.StatusRequestTimeout || status == http.StatusTooManyRequests
	if !isTransient {
		return requestRejectedError{err}
	}
	return err
}

// parseJWTResponse returns nil unless the response has a JWT with an expiry. The nodes verify the rest.
func parseJWTResponse(body []byte) *githubJWT {
	var response struct {
		Value string `json:"value"`
	}
	if json.Unmarshal(body, &response) != nil {
		return nil
	}
	parts := strings.Split(response.Value, ".")
	if len(parts) != 3 {
		return nil
	}
	var decoded [3][]byte
	for i, part := range parts {
		var err error
		// The decoder skips line breaks, which no header may contain.
		if decoded[i], err = base64.RawURLEncoding.DecodeString(part); err != nil || strings.ContainsAny(part, "\r\n") {
			return nil
		}
	}
	var claims struct {
		Expiry float64 `json:"exp"`
	}
	if json.Unmarshal(decoded[1], &claims) != nil || claims.Expiry == 0 {
		return nil
	}
	return &githubJWT{response.Value, time.Unix(int64(claims.Expiry), 0)}
}

// LogIn starts the GitHub login, if there is one. The time that it takes counts towards --wait.
func (o *Options) LogIn(ctx context.Context, c *client.Client, noWait bool) error {
	if !o.github.isPending() {
		return nil
	}
	if noWait {
		return o.github.start(ctx, 0)
	}
	if c.MaxWait == 0 {
		return o.github.start(ctx, EndlessWait)
	}
	began := time.Now()
	err := o.github.start(ctx, c.MaxWait)
	c.MaxWait = max(c.MaxWait-time.Since(began), time.Millisecond) // 0 would be no limit
	return err
}

// Close stops the GitHub login, if there is one.
func (o *Options) Close() { o.github.close() }
