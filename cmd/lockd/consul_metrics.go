package main

import (
	"cmp"
	"context"
	"net/http"
	"sync"
	"time"

	"lockd/consulapi"
	"lockd/httpapi"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/metrics"
)

// statusClientClosedRequest stands for a client that has left before the response, as in the REST API's metrics.
const statusClientClosedRequest = 499

// meterConsul counts the requests to Consul's API in the HTTP metrics. It wraps the whole handler, so that requests
// that are refused before they reach a route count too, as "unmatched".
func meterConsul(next http.Handler, m *metrics.Metrics) http.Handler {
	var routes sync.Map // from consulRoute to *metrics.Route
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		began := time.Now()
		response := &consulResponse{ResponseWriter: w, route: consulRoute{"any", "unmatched"}}
		next.ServeHTTP(response, r)
		status, took := cmp.Or(response.status, http.StatusOK), time.Since(began)
		if r.Context().Err() != nil {
			status = statusClientClosedRequest
		}
		if index := r.URL.Query().Get("index"); index != "" && index != "0" {
			took = 0 // a blocking query waits for others
		}
		route, found := routes.Load(response.route)
		if !found {
			route, _ = routes.LoadOrStore(response.route, m.Route(response.route.method, response.route.pattern))
		}
		route.(*metrics.Route).ObserveRequest(status, took)
	})
}

type consulRoute struct{ method, pattern string }

// consulResponse records the route and the status of a request.
type consulResponse struct {
	http.ResponseWriter
	route  consulRoute
	status int
}

var (
	_ consulapi.RouteRecorder                   = (*consulResponse)(nil)
	_ interface{ Unwrap() http.ResponseWriter } = (*consulResponse)(nil) // for http.ResponseController
)

// SetRoute implements consulapi.RouteRecorder.
func (r *consulResponse) SetRoute(method, pattern string) { r.route = consulRoute{method, pattern} }

// WriteHeader implements http.ResponseWriter.
func (r *consulResponse) WriteHeader(status int) {
	r.status = cmp.Or(r.status, status)
	r.ResponseWriter.WriteHeader(status)
}

// Unwrap lets a blocking query extend its write deadline through http.ResponseController.
func (r *consulResponse) Unwrap() http.ResponseWriter { return r.ResponseWriter }

// countedConsulService counts the results of Consul's acquires and renewals, as the REST API counts its own.
type countedConsulService struct {
	consulapi.Service
	count func(isRenewal bool, result string, n int)
}

// ExecuteCommand implements consulapi.Service.
func (c countedConsulService) ExecuteCommand(ctx context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
	isAcquire := cmd.GetAcquire() != nil // ExecuteCommand takes ownership of cmd
	result, err := c.Service.ExecuteCommand(ctx, cmd)
	if isAcquire && (err != nil || lease.IsNewGrant(result)) {
		c.count(false, httpapi.ResultOf(false, err), 1)
	}
	return result, err
}

// Keepalive implements consulapi.Service.
func (c countedConsulService) Keepalive(ctx context.Context, ids []lease.ID) []lease.KeepaliveResult {
	renewals := c.Service.Keepalive(ctx, ids)
	for _, r := range renewals {
		c.count(true, httpapi.ResultOf(true, r.Err), 1)
	}
	return renewals
}
