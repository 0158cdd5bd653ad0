package proc

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"io"
	"net/http"
	"time"

	"lockd/client"
)

// Response is the answer of a node to one request.
type Response struct {
	StatusCode  int // 0: no answer, and Err is set
	ProblemCode string
	Body        map[string]any
	Header      http.Header
	Err         error
}

// restClient sends the requests of all tests in this process.
var restClient = newRESTClient()

func newRESTClient() *client.Client {
	c := client.New("127.0.0.1:1") // each request names its node
	// This runs before TestMain can remove the variables that describe the developer's real cluster.
	c.Credentials, c.ClusterID = client.Credentials{}, ""
	c.IgnoreLeaderHints, c.ShuffleAddrs = false, false
	// It may take long to connect: some tests open 10,000 connections at the same time. The
	// certificates of nodes are tested elsewhere.
	c.HTTPClient = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 256, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	return c
}

// GetJSON sends a GET request.
func GetJSON(url, path string) Response {
	return SendRequest(context.Background(), "GET", url, path, nil, "")
}

// PostJSON sends a POST request with a JSON body.
func PostJSON(url, path string, body any) Response {
	return SendRequest(context.Background(), "POST", url, path, body, "")
}

// SendRequest sends one request to one node and reads the answer. key is the idempotency
// key, or "".
func SendRequest(ctx context.Context, method, url, path string, body any, key string) Response {
	return SendAs(ctx, "", url, client.Request{Method: method, Path: path, Body: body, IdempotencyKey: key})
}

// SendAs sends one request to one node with an access token, "" for none, and reads the answer.
func SendAs(ctx context.Context, accessToken, url string, r client.Request) Response {
	if accessToken != "" {
		r.Header = http.Header{"Authorization": {"Bearer " + accessToken}}
	}
	resp, err := restClient.SendTo(ctx, url, r)
	if resp == nil {
		return Response{Err: err}
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	if err != nil {
		return Response{Err: err}
	}
	a := Response{StatusCode: resp.StatusCode, Header: resp.Header}
	if json.Unmarshal(raw, &a.Body) == nil {
		a.ProblemCode, _ = a.Body["code"].(string)
	}
	return a
}

// OpenStream opens an answer that is no JSON, such as the events of a namespace.
// lastEventID is the event after which they begin, or "".
func OpenStream(ctx context.Context, url, path, lastEventID string) (io.ReadCloser, error) {
	resp, err := restClient.SendTo(ctx, url, client.Request{Path: path, Header: http.Header{"Last-Event-Id": {lastEventID}}})
	if err != nil {
		return nil, err
	}
	return resp.Body, nil
}

// StringField returns a string of the answer's body, "" if it is absent.
func (a Response) StringField(field string) string {
	s, _ := a.Body[field].(string)
	return s
}

// NumberField returns a number of the answer's body, 0 if it is absent.
func (a Response) NumberField(field string) int64 {
	f, _ := a.Body[field].(float64)
	return int64(f)
}

// RequireStatus fails the test if the answer has another status.
func (a Response) RequireStatus(t T, status int) Response {
	t.Helper()
	if a.StatusCode != status {
		t.Fatalf("status %d (%s) %v %v, want %d", a.StatusCode, a.ProblemCode, a.Body, a.Err, status)
	}
	return a
}

// LeaderOfNamespace returns the name of the node that leads the group of a namespace, as
// the asked node knows it, or "".
func LeaderOfNamespace(url, namespace string) string {
	return GetJSON(url, "/v1/cluster/ring?namespace="+namespace).StringField("leader")
}

// Eventually waits until a condition is true, and fails the test after the limit.
func Eventually(t T, limit time.Duration, description string, condition func() bool) {
	t.Helper()
	began := time.Now()
	for !condition() {
		waited := time.Since(began)
		if waited > limit {
			t.Fatalf("not within %s: %s", limit, description)
		}
		// Most conditions send requests, so a long wait polls less often.
		time.Sleep(min(max(5*time.Millisecond, waited/50), 100*time.Millisecond))
	}
}
