package api

import (
	"net/http"
	"net/url"
	"strings"
	"time"
)

const (
	// EventsPath is the route that returns a list of events, or a stream of them.
	EventsPath = "/events"
	// EventStream is the media type of server-sent events.
	EventStream = "text/event-stream"

	// TokenCookie is the cookie that holds a browser's token, because EventSource cannot send headers.
	TokenCookie = "ramd_token"
)

// WantsStream reports whether r requests server-sent events.
//
// See https://html.spec.whatwg.org/multipage/server-sent-events.html.
func WantsStream(r *http.Request) bool {
	return r.Method == http.MethodGet && r.URL.Path == Prefix+EventsPath && strings.Contains(r.Header.Get("Accept"), EventStream)
}

// maxWait limits how long a request may wait for events.
const maxWait = time.Minute

// EventRange parses the query parameters after and limit, which default to zero. It returns an *Error with status 400
// if either is not a number.
func EventRange(q url.Values) (after uint64, limit int, err error) {
	if after, err = queryNumber(q, "after", 64, 0); err != nil {
		return 0, 0, err
	}
	n, err := queryNumber(q, "limit", 31, 0)
	return after, int(n), err
}

func events(s EventService, r *http.Request) (EventsResponse, error) {
	q := r.URL.Query()
	after, limit, err := EventRange(q)
	if err != nil {
		return EventsResponse{}, err
	}
	var wait time.Duration
	if text := q.Get("wait"); text != "" {
		if wait, err = time.ParseDuration(text); err != nil {
			return EventsResponse{}, Errorf(http.StatusBadRequest, "wait: %q is not a duration", text)
		}
	}
	return s.Events(r.Context(), after, limit, min(wait, maxWait))
}
