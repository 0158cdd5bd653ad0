package lifetime

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"time"

	"lockd/api"
	"lockd/client"
)

// sendOnce sends a request to one address, and decodes a successful response.
func sendOnce(ctx context.Context, c *client.Client, addr string, r client.Request, response any) error {
	resp, err := c.SendTo(ctx, addr, r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	return json.NewDecoder(resp.Body).Decode(response)
}

// query reads a path at the nodes of c until one responds, and fails the test if none does.
func query[T any](w *world, c *client.Client, path string) (response T) {
	w.t.Helper()
	w.await("a response to GET "+path, func() bool {
		ctx, cancel := context.WithTimeout(w.ctx, 10*time.Second)
		defer cancel()
		err := c.Do(ctx, client.Request{Path: path}, &response)
		if err != nil {
			w.logf("GET %s: %v", path, err)
		}
		return err == nil
	})
	return response
}

// post returns a request with an Idempotency-Key, unless key is empty.
func post(path, key string, body any) client.Request {
	return client.Request{Method: http.MethodPost, Path: path, IdempotencyKey: key, Body: body}
}

// mustSend retries a request until the cluster decides it, and fails the test if it is refused.
func mustSend[T any](w *world, r client.Request) (response T) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.ctx, hangLimit)
	defer cancel()
	if err := w.cluster.rest.Do(ctx, r, &response); err != nil {
		w.t.Fatalf("%s %s: %v", r.Method, r.Path, err)
	}
	return response
}

func lockName(lock string) api.LockName {
	namespace, name, _ := strings.Cut(lock, "/")
	return api.LockName{Namespace: namespace, Lock: name}
}

func lockNames(locks []string) (names []api.LockName) {
	for _, lock := range locks {
		names = append(names, lockName(lock))
	}
	return names
}

const multilockPath = "/v1/multilock/acquire"

func multilockRequest(options api.AcquireOptions, names []api.LockName) api.MultilockRequest {
	request := api.MultilockRequest{AcquireOptions: options}
	for _, name := range names {
		request.Locks = append(request.Locks, api.RequestedLock{LockName: name})
	}
	return request
}
