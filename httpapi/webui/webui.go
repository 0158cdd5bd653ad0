// Package webui renders the web pages under /ui/: who holds which lock, who waits for it, and the
// state of the jobs and of the cluster.
//
// The pages have no data of their own. They call the REST API of the same process with the identity
// of the visitor, so that the API alone decides what a visitor may see and do. Access tokens stay in
// the browser's tab. There are no cookies, which a browser would also send for other sites' requests.
//
// All names, owners and metadata are texts of strangers. The templates escape them, and visibleText
// shows characters that could hide or reverse a part of a text.
package webui

import (
	"bytes"
	"embed"
	"encoding/json"
	"errors"
	"fmt"
	"html/template"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync"
	"time"

	"lockd/api"
	"lockd/httpapi/internal/pagequery"
	"lockd/internal/hostleases"
	"lockd/internal/jobtext"
)

//go:embed assets
var assets embed.FS

//go:embed pages
var pageFiles embed.FS

// page is the data of a template.
type page struct {
	Title string
	// Base leads from the address of the request to /ui/. All links are relative to it.
	Base string
	// Path is the address of the page, relative to Base. The script reads it again and again.
	Path string
	// News tells people who cannot see the page what has changed. The script announces it when it
	// differs from the last one, so it has no running times.
	News    string
	Search  string // the text in the search field
	Now     time.Time
	Content any
	// IsInsecure shows a warning that the node is not protected from other machines.
	IsInsecure bool
	// Cluster is the id of the cluster, or "" until the node knows it.
	Cluster string
	// IsStill keeps the script from refreshing the page.
	IsStill bool
}

// pages renders the pages.
type pages struct {
	rest       http.Handler
	isInsecure func() bool
	// templates returns the pages by the names of their files. They are parsed for the first visitor, because they
	// would be a quarter of an idle node's heap.
	templates func() map[string]*template.Template
}

// New returns the handler of the pages under /ui/. They read and change locks through the handler of
// the REST API. Every page has a warning while isInsecure reports that the node accepts other machines without
// encryption or access control.
func New(rest http.Handler, isInsecure func() bool) http.Handler {
	p := &pages{rest: rest, isInsecure: isInsecure, templates: sync.OnceValue(parsePages)}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /ui/{$}", p.showNow)
	mux.HandleFunc("GET /ui/locks", p.showLocks)
	mux.HandleFunc("GET /ui/jobs", p.showJobs)
	mux.HandleFunc("GET /ui/cluster", p.showCluster)
	mux.HandleFunc("GET /ui/runbook", p.showRunbook)
	mux.HandleFunc("GET /ui/locks/{namespace}/{lock}", p.showLock)
	mux.HandleFunc("POST /ui/locks/{namespace}/{lock}", p.takeLock)
	mux.HandleFunc("GET /ui/leases/-", p.showHost)
	mux.HandleFunc("POST /ui/leases/-", p.endHostLeases)
	mux.HandleFunc("GET /ui/leases/{lease}", p.showLease)
	mux.HandleFunc("POST /ui/leases/{lease}", p.endLease)
	for _, name := range []string{"style.css", "script.js", "icon.svg"} {
		mux.HandleFunc("GET /ui/"+name, func(w http.ResponseWriter, r *http.Request) { http.ServeFileFS(w, r, assets, "assets/"+name) })
	}
	mux.HandleFunc("/ui/", func(w http.ResponseWriter, r *http.Request) {
		p.renderProblem(w, r, &restError{api.Problem{Status: http.StatusNotFound, Detail: "There is no page with this address."}})
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		setSecurityHeaders(w.Header())
		mux.ServeHTTP(w, r)
	})
}

// setSecurityHeaders lets a page load only files of this node, and lets no other page contain or
// control it.
func setSecurityHeaders(h http.Header) {
	h.Set("Content-Security-Policy", "default-src 'none'; style-src 'self'; script-src 'self'; "+
		"connect-src 'self'; img-src 'self'; form-action 'self'; base-uri 'self'; frame-ancestors 'none'")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
}

func parsePages() map[string]*template.Template {
	functions := template.FuncMap{
		"digits": groupDigits, "cut": cutNote,
		"visible": visibleText, "name": ownerName, "lockPath": lockPath, "link": isSafeLink,
		"ago": millisAgo, "since": elapsedSince, "left": remainingTime, "short": shorten,
		"sentence": asSentence, "group": groupName, "count": countedNoun,
		"leaseSign": lastSignOfLease, "hostOf": hostleases.HostOf, "hostPath": hostPath,
		"freezeEnd": endOfFreeze, "firstFreeze": firstFreeze, "firstLongHolder": firstLongHolder,
		"place": jobtext.Place, "ttl": shortTTL, "minHold": minHoldOf,
	}
	layout := template.Must(template.New("layout.html").Funcs(functions).
		ParseFS(pageFiles, "pages/layout.html", "pages/parts.html", "pages/history.html", "pages/job_parts.html"))
	templates := make(map[string]*template.Template)
	for _, name := range []string{
		"now.html", "locks.html", "lock.html", "lease.html", "host.html",
		"jobs.html", "cluster.html", "problem.html", "runbook.html",
	} {
		templates[name] = template.Must(template.Must(layout.Clone()).ParseFS(pageFiles, "pages/"+name))
	}
	return templates
}

func (p *pages) render(w http.ResponseWriter, r *http.Request, status int, name string, data *page) {
	data.Base = basePath(r)
	data.Now = time.Now()
	data.IsInsecure = p.isInsecure()
	data.Cluster = w.Header().Get("Lockd-Cluster")
	var text bytes.Buffer
	if err := p.templates()[name].Execute(&text, data); err != nil {
		panic(fmt.Errorf("template %s: %w", name, err)) // httpapi logs it
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(status)
	w.Write(text.Bytes()) // fails only if the visitor has gone
}

// renderProblem shows why the REST API has refused a request of the page, with the same status. If
// it does not know the visitor, the page asks for a token.
func (p *pages) renderProblem(w http.ResponseWriter, r *http.Request, err error) {
	var refused *restError
	if !errors.As(err, &refused) {
		panic(err) // an answer of this process that cannot be read
	}
	if refused.Status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	title := problemTitle(refused.Status)
	content := &problemContent{refused.Problem, title, r.Header["Authorization"] != nil}
	p.render(w, r, refused.Status, "problem.html", &page{Title: title, Path: visitedPath(r), Content: content})
}

// problemContent explains an answer other than success.
type problemContent struct {
	api.Problem
	Title    string
	HasToken bool // the visitor has sent a token, which is wrong
}

func problemTitle(status int) string {
	switch status {
	case http.StatusUnauthorized:
		return "Who are you?"
	case http.StatusForbidden:
		return "You may not see this"
	case http.StatusNotFound:
		return "Not found"
	case http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return "Not available now"
	}
	return "That did not work"
}

// restCaller sends requests to the REST API of this process for the visitor of a page.
type restCaller struct {
	rest  http.Handler
	visit *http.Request
}

func (p *pages) callerFor(r *http.Request) restCaller { return restCaller{p.rest, r} }

// with returns a caller whose requests have these options.
func (c restCaller) with(options pagequery.Options) restCaller {
	c.visit = c.visit.WithContext(pagequery.With(c.visit.Context(), options))
	return c
}

// restError is an answer of the REST API other than success.
type restError struct{ api.Problem }

func (e *restError) Error() string { return e.Detail }

// newRequest returns a request with the identity of the visitor: the token, the client certificate,
// the address and the context, which has the caller of an administrator's socket.
func (c restCaller) newRequest(method, path string, body io.Reader) *http.Request {
	r, err := http.NewRequestWithContext(c.visit.Context(), method, path, body)
	if err != nil {
		panic(err) // the path of a request is made by the pages, with escaped names
	}
	r.Host, r.RemoteAddr, r.TLS, r.RequestURI = c.visit.Host, c.visit.RemoteAddr, c.visit.TLS, path
	for _, name := range []string{"Authorization", "X-Request-Id"} {
		if values, ok := c.visit.Header[name]; ok {
			r.Header[name] = values
		}
	}
	return r
}

// send returns the answer to a request, or a *restError.
func (c restCaller) send(r *http.Request) ([]byte, error) {
	m := httptest.NewRecorder()
	c.rest.ServeHTTP(m, r)
	if m.Code == http.StatusOK {
		return m.Body.Bytes(), nil
	}
	refused := &restError{api.Problem{Status: m.Code}}
	if err := json.Unmarshal(m.Body.Bytes(), &refused.Problem); err != nil {
		return nil, fmt.Errorf("%s %s: status %d: %w", r.Method, r.URL.Path, m.Code, err)
	}
	return nil, refused
}

func (c restCaller) get(path string, query url.Values, answer any) error {
	if len(query) > 0 {
		path += "?" + query.Encode()
	}
	body, err := c.send(c.newRequest(http.MethodGet, path, http.NoBody))
	if err != nil {
		return err
	}
	return json.Unmarshal(body, answer)
}
