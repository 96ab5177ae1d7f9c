package metrics

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Requests counts the requests of clients. The zero Requests has seen none. Its methods may be called concurrently.
type Requests struct {
	mu       sync.Mutex // guards what follows
	answered map[request]uint64
	buckets  [len(durations) + 1]uint64
	seconds  float64
}

// request is one route with the status of its answers.
type request struct {
	method, path string
	status       int
}

// durations are the limits of the buckets, in seconds.
var durations = [...]float64{0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10}

// otherPath stands for all paths that ramd does not have, so that strangers cannot make any number of metrics.
const otherPath = "other"

// Serve has a handler answer a request, and counts it. The handler must be the http.ServeMux with the routes. May a request
// wait for something to happen, its duration says nothing: waits reports whether that is so.
func (c *Requests) Serve(handler http.Handler, w http.ResponseWriter, r *http.Request, waits bool) {
	begin, answer := time.Now(), &answer{ResponseWriter: w, status: http.StatusOK}
	handler.ServeHTTP(answer, r)
	took := time.Since(begin).Seconds()
	_, path, _ := strings.Cut(r.Pattern, " ") // a pattern is "GET /path"
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.answered == nil {
		c.answered = map[request]uint64{}
	}
	c.answered[request{knownMethod(r.Method), strings.TrimSuffix(cmp.Or(path, otherPath), "{$}"), answer.status}]++
	if waits {
		return
	}
	i, _ := slices.BinarySearch(durations[:], took)
	c.buckets[i]++
	c.seconds += took
}

func knownMethod(method string) string {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete:
		return method
	}
	return otherPath
}

// AddTo adds what was counted to a page.
func (c *Requests) AddTo(set Set) {
	c.mu.Lock()
	defer c.mu.Unlock()
	order := func(a, b request) int {
		return cmp.Or(cmp.Compare(a.path, b.path), cmp.Compare(a.method, b.method), cmp.Compare(a.status, b.status))
	}
	errors := 0.0
	for _, r := range slices.SortedFunc(maps.Keys(c.answered), order) {
		n := float64(c.answered[r])
		set.With("method", r.method, "path", r.path, "code", strconv.Itoa(r.status)).
			Counter("ramd_api_requests_total", "Requests that this ramd has answered, by route and HTTP status.", n)
		if r.status >= http.StatusBadRequest && strings.HasPrefix(r.path, "/api/") {
			errors += n
		}
	}
	set.Counter("ramd_api_errors_total", "Requests to paths below /api that were answered with an HTTP status from 400 on.", errors)
	f := set.family("histogram", "ramd_api_request_duration_seconds", "How long answers took, without those that wait for events.")
	total := 0.0
	for i, n := range c.buckets {
		total += float64(n)
		limit := "+Inf"
		if i < len(durations) {
			limit = strconv.FormatFloat(durations[i], 'g', -1, 64)
		}
		f.write("_bucket", join(set.labels, format([]string{"le", limit})), total)
	}
	f.write("_sum", set.labels, c.seconds)
	f.write("_count", set.labels, total)
}

// answer notes the status of an answer.
type answer struct {
	http.ResponseWriter
	status  int
	written bool
}

// WriteHeader implements http.ResponseWriter.
func (a *answer) WriteHeader(status int) {
	if !a.written {
		a.status, a.written = status, true
	}
	a.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (a *answer) Write(p []byte) (int, error) {
	a.written = true
	return a.ResponseWriter.Write(p)
}

// Unwrap lets http.ResponseController find the methods of the writer.
func (a *answer) Unwrap() http.ResponseWriter { return a.ResponseWriter }
